# expect: localPreference is sent only within one AS: remove it, and set a community instead
apiVersion: sluice.dev/v1alpha1
kind: XdpBgpPeer
metadata:
  name: bgp-peer-local-preference
spec:
  address: 192.0.2.1
  asn: 64512
  localAsn: 64513
  localPreference: 200
