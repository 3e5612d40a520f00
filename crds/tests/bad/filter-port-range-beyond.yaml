# expect: Invalid value: "8000-70000": spec.rules[0].match.sourcePorts[0] in body should match
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-port-range-beyond
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      sourcePorts: ["8000-70000"]
