# expect: endPort is below port
apiVersion: sluice.dev/v1alpha1
kind: XdpProtection
metadata: {name: edge}
spec:
  interfaces: {defaultRoute: true}
  services:
  - {protocol: UDP, port: 8000, endPort: 7000, capacity: {requestsPerSecond: 400}}
