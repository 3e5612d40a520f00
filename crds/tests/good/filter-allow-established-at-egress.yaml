apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-allow-established-at-egress
spec:
  interfaces:
    names: [eth0]
  attach: {hook: TcEgress}
  allowEstablished: true
