# expect: "8100-8000" is a reversed range: write 8000-8100
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-port-range-reversed
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      destinationPorts: ["8100-8000"]
