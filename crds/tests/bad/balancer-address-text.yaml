# expect: "www" is not an IP address: write one such as 203.0.113.10 or 2001:db8::10
apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata:
  name: balancer-address-text
  namespace: default
spec:
  addresses: [www]
  ports: [{name: http, protocol: TCP, port: 80}]
  interfaces: {names: [eth0]}
  backends: {static: [{address: 192.0.2.11}]}
