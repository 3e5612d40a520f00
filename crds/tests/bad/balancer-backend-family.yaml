# expect: addresses and backends must have the same IP families
apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata:
  name: balancer-backend-family
  namespace: default
spec:
  addresses: [203.0.113.10, "2001:db8::10"]
  ports: [{name: http, protocol: TCP, port: 80}]
  interfaces: {names: [eth0]}
  backends: {static: [{address: 192.0.2.11}]}
