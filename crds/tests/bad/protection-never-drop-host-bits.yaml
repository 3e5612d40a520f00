# expect: has host bits set: write 192.0.2.0/24
apiVersion: sluice.dev/v1alpha1
kind: XdpProtection
metadata:
  name: protection-never-drop-host-bits
spec:
  interfaces:
    defaultRoute: true
  neverDrop: {cidrs: [192.0.2.1/24]}
