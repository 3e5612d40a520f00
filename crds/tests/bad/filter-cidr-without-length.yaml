# expect: "192.0.2.1/" is not a prefix: write an address and a length, such as 192.0.2.0/24
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-cidr-without-length
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      sources: {cidrs: [192.0.2.1/]}
