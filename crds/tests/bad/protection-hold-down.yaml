# expect: holdDown is too short: write 1s or more
apiVersion: sluice.dev/v1alpha1
kind: XdpProtection
metadata:
  name: protection-hold-down
spec:
  interfaces:
    defaultRoute: true
  holdDown: 500ms
