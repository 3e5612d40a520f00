# expect: "65536-" exceeds the highest length: write at most 65535
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-length-beyond
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      length: ["65536-"]
