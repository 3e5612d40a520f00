# expect: mask and value differ in length: give both the same number of bytes, or remove mask
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-payload-mask-length
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      payload:
      - {from: L4, offset: 0, value: "0x1700", mask: "0xff"}
