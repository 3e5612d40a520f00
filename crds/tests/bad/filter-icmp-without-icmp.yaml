# expect: icmp never matches without an ICMP protocol: add ICMP or IPv6-ICMP to protocols, or remove icmp
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-icmp-without-icmp
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      protocols: [TCP]
      icmp: [{type: 8}]
