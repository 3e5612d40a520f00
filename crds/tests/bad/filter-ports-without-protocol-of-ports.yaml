# expect: ports never match, because none of the protocols has ports: add TCP, UDP, UDPLite, SCTP or DCCP
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-ports-without-protocol-of-ports
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      protocols: [ICMP, "47"]
      destinationPorts: ["80"]
