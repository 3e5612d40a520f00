# expect: "4" exceeds the highest ECN code point: write at most 3
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-ecn-beyond
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      ecn: ["4"]
