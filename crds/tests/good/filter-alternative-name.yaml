apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-alternative-name
spec:
  interfaces: {names: [uplink-to-the-first-provider]}
