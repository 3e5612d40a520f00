# expect: "0x170" is not a byte string: write 0x and 1 to 16 pairs of hexadecimal digits, such as "0x1700"
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-payload-odd
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      payload:
      - {from: Payload, offset: 0, value: "0x170"}
