# expect: "fe80::1" is a loopback, IPv6 link-local, multicast or unspecified address: write a unicast address
apiVersion: sluice.dev/v1alpha1
kind: XdpBgpPeer
metadata:
  name: bgp-peer-ipv6-link-local
spec:
  address: "fe80::1"
  asn: 64512
  localAsn: 64513
