# expect: needs exactly one source: write static or service
apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata:
  name: balancer-backend-kind
  namespace: default
spec:
  addresses: [203.0.113.10]
  ports: [{name: http, protocol: TCP, port: 80}]
  interfaces: {names: [eth0]}
  backends: {}
