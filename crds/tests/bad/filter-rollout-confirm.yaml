# expect: confirmTimeout is too short to span several heartbeats: write 10s or more
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-rollout-confirm
spec:
  interfaces:
    names: [eth0]
  rollout: {confirmTimeout: 5s}
