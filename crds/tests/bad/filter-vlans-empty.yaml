# expect: no VLAN ID is set: write outer or inner, or remove vlans
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-vlans-empty
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      vlans: {}
