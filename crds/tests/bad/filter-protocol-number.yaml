# expect: "256" is not an IP protocol: write an IANA name (TCP, UDP, ICMP, IPv6-ICMP, GRE, ESP, SCTP) or a number
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-protocol-number
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      protocols: ["256"]
