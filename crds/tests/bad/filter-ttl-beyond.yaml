# expect: "0-256" exceeds the highest TTL: write at most 255
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-ttl-beyond
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      ttl: ["0-256"]
