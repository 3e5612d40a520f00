# expect: "Scanners" is not a valid XdpAddressSet name: use lower-case letters, digits, - and .
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-set-name
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      sources: {sets: [Scanners]}
