# expect: IP fields never match, because etherTypes has neither IPv4 nor IPv6: add IPv4 or IPv6 to etherTypes, or remove the IP fields
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-ether-types-and-payload
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      etherTypes: [ARP]
      payload:
      - {from: L4, offset: 0, value: "0x45"}
