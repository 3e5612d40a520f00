# expect: "29-20" is a reversed range: write 20-29
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-vlan-reversed
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      vlans: {inner: ["29-20"]}
