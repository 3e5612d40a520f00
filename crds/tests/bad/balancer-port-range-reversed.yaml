# expect: endPort is below port
apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata:
  name: balancer-port-range-reversed
  namespace: default
spec:
  addresses: [203.0.113.10]
  ports: [{name: rtp, protocol: UDP, port: 2000, endPort: 1000}]
  interfaces: {names: [eth0]}
  backends: {static: [{address: 192.0.2.11}]}
