apiVersion: sluice.dev/v1alpha1
kind: XdpProtection
metadata:
  name: protection-minimal
spec:
  interfaces:
    defaultRoute: true
