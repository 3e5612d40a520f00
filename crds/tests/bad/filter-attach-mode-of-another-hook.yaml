# expect: mode applies only to hook Xdp: remove mode, or write hook: Xdp
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-attach-mode-of-another-hook
spec:
  interfaces:
    names: [eth0]
  attach: {mode: Native, hook: TcEgress}
