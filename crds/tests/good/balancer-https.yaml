# An HTTPS check.
apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata:
  name: balancer-https
  namespace: default
spec:
  addresses: [203.0.113.10]
  ports: [{name: http, protocol: TCP, port: 80}]
  interfaces: {names: [eth0]}
  backends: {static: [{address: 192.0.2.11}]}
  healthCheck: {http: {port: 443, path: "/healthz?full=1", host: "shop.example:443", scheme: HTTPS}}
