# expect: "192.0.2" is not a prefix: write an address and a length
apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata:
  name: set-entry-address
spec:
  entries:
  - {cidr: 192.0.2}
