# expect: "1500-64" is a reversed range: write 64-1500
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-length-reversed
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      length: ["1500-64"]
