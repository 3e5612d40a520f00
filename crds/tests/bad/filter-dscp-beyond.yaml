# expect: "64" exceeds the highest code point: write at most 63
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-dscp-beyond
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      dscp: ["64"]
