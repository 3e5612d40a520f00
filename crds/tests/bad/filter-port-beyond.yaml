# expect: Invalid value: "65536": spec.rules[0].match.destinationPorts[0] in body should match
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-port-beyond
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      destinationPorts: ["65536"]
