apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata: {name: blocked}
spec: {files: [lists/blocked.txt]}
---
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: block-list}
spec:
  interfaces: {defaultRoute: true}
  priority: 100
  rules:
  - {name: blocked, action: Drop, match: {sources: {sets: [blocked]}}}
---
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: mail}
spec:
  interfaces: {defaultRoute: true}
  rules:
  - name: logins
    action: RateLimit
    rateLimit: {packetsPerMinute: 10, burst: 20, per: Source, banFor: 1h}
    match: {protocols: [TCP], destinationPorts: ["993"], tcpFlags: {set: [SYN], unset: [ACK]}}
---
apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata: {name: geo}
spec: {files: [lists/networks.csv], countries: [NL]}
---
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: countries}
spec:
  interfaces: {defaultRoute: true}
  priority: -10
  allowEstablished: true
  rules:
  - {name: geo, action: Drop, match: {sources: {sets: [geo]}}}
---
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: firewall}
spec:
  interfaces: {defaultRoute: true}
  priority: -100
  defaultAction: Drop
  allowEstablished: true
  rules:
  - {name: web, action: Pass, match: {protocols: [TCP], destinationPorts: ["80", "443"]}}
  - {name: ping, action: Pass, match: {icmp: [{type: 8}, {family: IPv6, type: 128}]}}
---
apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata: {name: web, namespace: default}
spec:
  interfaces: {defaultRoute: true}
  addresses: [203.0.113.12]
  ports:
  - {name: http, protocol: TCP, port: 80}
  healthCheck: {enabled: false}
  backends:
    static:
    - {address: 10.80.1.2}
