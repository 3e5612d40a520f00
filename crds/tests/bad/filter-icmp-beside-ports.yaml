# expect: icmp combined with ports or tcpFlags never matches: write two rules
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-icmp-beside-ports
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      icmp: [{type: 8}]
      destinationPorts: ["80"]
