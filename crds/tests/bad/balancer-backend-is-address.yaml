# expect: a virtual IP cannot be its own backend: write the server's own address
apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata:
  name: balancer-backend-is-address
  namespace: default
spec:
  addresses: [203.0.113.10]
  ports: [{name: http, protocol: TCP, port: 80}]
  interfaces: {names: [eth0]}
  backends: {static: [{address: 203.0.113.10}]}
