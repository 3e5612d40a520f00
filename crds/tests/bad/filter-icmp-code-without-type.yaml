# expect: code requires type: add type
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-icmp-code-without-type
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      icmp: [{code: 4}]
