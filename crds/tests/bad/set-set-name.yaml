# expect: "Scanners" is not a valid XdpAddressSet name: use lower-case letters, digits, - and .
apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata:
  name: set-set-name
spec:
  sets: [Scanners]
