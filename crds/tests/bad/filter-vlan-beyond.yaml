# expect: "4096" exceeds the highest VLAN id: write at most 4095
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-vlan-beyond
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      vlans: {outer: ["4096"]}
