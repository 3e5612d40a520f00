# expect: no prefix is set: write cidrs, sets or except, or remove the field
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-empty-sources
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      sources: {}
