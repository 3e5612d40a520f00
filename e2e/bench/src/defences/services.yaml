apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata: {name: settled, namespace: default}
spec:
  interfaces: {defaultRoute: true}
  addresses: [203.0.113.10]
  ports:
  - {name: http, protocol: TCP, port: 80}
  healthCheck: {enabled: false}
  backends:
    static:
    - {address: 10.80.1.2}
---
apiVersion: sluice.dev/v1alpha1
kind: XdpLoadBalancer
metadata: {name: draining, namespace: default}
spec:
  interfaces: {defaultRoute: true}
  addresses: [203.0.113.11]
  ports:
  - {name: http, protocol: TCP, port: 80}
  healthCheck: {enabled: false}
  backends:
    static:
    - {address: 10.80.1.2, weight: OWN_WEIGHT}
    - {address: 10.80.2.2, weight: OTHER_WEIGHT}
