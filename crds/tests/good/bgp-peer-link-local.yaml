apiVersion: sluice.dev/v1alpha1
kind: XdpBgpPeer
metadata:
  name: bgp-peer-link-local
spec:
  address: 169.254.42.1
  asn: 64512
  localAsn: 64513
