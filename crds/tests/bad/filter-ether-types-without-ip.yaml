# expect: IP fields never match, because etherTypes has neither IPv4 nor IPv6: add IPv4 or IPv6 to etherTypes, or remove the IP fields
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-ether-types-without-ip
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      etherTypes: [ARP]
      sources: {cidrs: [192.0.2.0/24]}
