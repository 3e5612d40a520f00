# expect: no prefix is set: write cidrs, or remove targets to protect every destination
apiVersion: sluice.dev/v1alpha1
kind: XdpProtection
metadata:
  name: protection-empty-targets
spec:
  interfaces:
    defaultRoute: true
  targets: {cidrs: []}
