# expect: "2 seconds" is not a duration: write "2s", "500ms" or "1m30s"
apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata:
  name: balancer-check-interval
  namespace: default
spec:
  addresses: [203.0.113.10]
  ports: [{name: http, protocol: TCP, port: 80}]
  interfaces: {names: [eth0]}
  backends: {static: [{address: 192.0.2.11}]}
  healthCheck: {tcp: {port: 80}, interval: 2 seconds}
