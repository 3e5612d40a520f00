# expect: connectionsPerSource needs the protocol TCP
apiVersion: sluice.dev/v1alpha1
kind: XdpProtection
metadata: {name: edge}
spec:
  interfaces: {defaultRoute: true}
  services:
  - {protocol: UDP, port: 53, capacity: {connectionsPerSource: 20}}
