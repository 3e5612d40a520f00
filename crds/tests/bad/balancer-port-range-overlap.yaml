# expect: a port range overlaps another port of the same protocol
apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata:
  name: balancer-port-range-overlap
  namespace: default
spec:
  addresses: [203.0.113.10]
  ports: [{name: sip, protocol: udp, port: 2000}, {name: rtp, protocol: UDP, port: 1000, endPort: 2000}]
  interfaces: {names: [eth0]}
  backends: {static: [{address: 192.0.2.11}]}
