# expect: "9-3" is a reversed range: write 3-9
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-ttl-reversed
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      ttl: ["9-3"]
