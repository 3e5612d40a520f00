# expect: "203.0.113.10/32" is not an IP address: write one such as
apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata:
  name: balancer-address-prefix
  namespace: default
spec:
  addresses: [203.0.113.10/32]
  ports: [{name: http, protocol: TCP, port: 80}]
  interfaces: {names: [eth0]}
  backends: {static: [{address: 192.0.2.11}]}
