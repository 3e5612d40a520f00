# Announces the VIPs of one prefix to a router. docs/guides/bgp.md explains the fields.
apiVersion: sluice.dev/v1alpha1
kind: XdpBgpPeer
metadata:
  name: border
spec:
  nodeSelector:
    matchLabels: {rack: example}
  address: 192.0.2.1
  asn: 64512
  localAsn: 64513
  cidrs: [198.51.100.0/24]
  communities: [no-export]
