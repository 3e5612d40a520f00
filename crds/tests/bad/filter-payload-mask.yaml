# expect: "0xfz" is not a byte string: write 0x and 1 to 16 pairs
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-payload-mask
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      payload:
      - {from: L4, offset: 0, value: "0x17", mask: "0xfz"}
