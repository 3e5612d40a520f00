# expect: Invalid value: "ping": spec.rules[0].match.icmp[0].type in body should match '^(address-mask-reply|
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-icmp-type-name
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      icmp: [{type: ping}]
