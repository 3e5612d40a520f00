# The nodes of a Service, with a gRPC check.
apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata:
  name: balancer-service
  namespace: default
spec:
  addresses: [203.0.113.10]
  ports: [{name: http, protocol: TCP, port: 80}]
  interfaces: {names: [eth0]}
  backends: {service: {name: web}}
  healthCheck: {grpc: {port: 9000, service: shop.Cart, tls: true}}
