# expect: "0x05dc" is an 802.3 frame length, not an EtherType: write at least "0x0600"
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-ether-type-length
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      etherTypes: ["0x05dc"]
