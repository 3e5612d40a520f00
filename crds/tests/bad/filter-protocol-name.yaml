# expect: "tpc" is not an IP protocol: write an IANA name
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-protocol-name
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      protocols: [tpc]
