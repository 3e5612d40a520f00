# expect: "70000" exceeds the highest port: write at most 65535
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-port-number
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      destinationPorts: [70000]
