# expect: IP fields never match, because etherTypes has neither IPv4 nor IPv6
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-ether-types-without-ip-and-ttl
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      etherTypes: [MPLS, "0x88cc"]
      ttl: ["1"]
