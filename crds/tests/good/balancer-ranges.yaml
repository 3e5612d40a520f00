# Port ranges, GUE, and an IPv4 VIP with IPv6 backends.
apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata:
  name: balancer-ranges
  namespace: default
spec:
  addresses: [203.0.113.10]
  ports: [{name: rtp, protocol: UDP, port: 1000, endPort: 2000}, {name: sip, protocol: TCP, port: 1500, endPort: 1500}]
  interfaces: {names: [eth0]}
  backends: {static: [{address: "2001:db8:1::11"}]}
  forwarding: {mode: GUE}
  hashing: {affinity: ClientIP}
  draining: {tcpTimeout: 24h, udpTimeout: 0s}
  healthCheck: {udp: {port: 1000, sendHex: "0x00ff", expect: pong}}
