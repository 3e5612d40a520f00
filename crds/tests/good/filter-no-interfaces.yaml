apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-no-interfaces
spec:
  priority: 1
