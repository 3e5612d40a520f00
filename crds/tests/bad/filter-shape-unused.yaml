# expect: action Shape and the field shape need each other: write both, or neither
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-shape-unused
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    shape: {rate: 1Mbit}
