# expect: spec.rules[0].match.destinationPorts in body should have at least 1 items
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-empty-ports
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Pass
    match:
      destinationPorts: []
