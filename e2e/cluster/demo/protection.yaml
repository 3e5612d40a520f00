apiVersion: sluice.dev/v1alpha1
kind: XdpProtection
metadata: {name: edge}
spec:
  interfaces: {defaultRoute: true}
