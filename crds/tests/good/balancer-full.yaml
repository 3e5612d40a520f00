# Every field that a balancer has in release 0.2.0.
apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata:
  name: full
  namespace: default
spec:
  addresses: [203.0.113.10, "2001:db8::10"]
  ports:
  - {name: http, protocol: TCP, port: 80}
  - {name: https, protocol: TCP, port: 443}
  - {name: quic, protocol: UDP, port: 443}
  nodeSelector:
    matchLabels:
      role: edge
  interfaces:
    names: [eth0]
    defaultRoute: false
  backends:
    static:
    - {address: 192.0.2.11, weight: 256}
    - {address: 192.0.2.12, weight: 0}
    - {address: "2001:db8:1::11"}
  forwarding:
    mode: IPIP
  hashing:
    slots: 256
  healthCheck:
    tcp:
      port: 80
    interval: 1m30s
    timeout: 500ms
    rise: 1
    fall: 32
