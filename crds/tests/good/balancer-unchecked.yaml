apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata:
  name: unchecked
  namespace: default
spec:
  addresses: [203.0.113.20]
  ports:
  - {name: http, protocol: TCP, port: 80}
  interfaces:
    defaultRoute: true
  backends:
    static:
    - address: 192.0.2.11
  healthCheck: {enabled: false}
