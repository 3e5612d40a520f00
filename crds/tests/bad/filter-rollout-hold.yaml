# expect: "a while" is not a duration: write "30s", "10m" or "24h"
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-rollout-hold
spec:
  interfaces:
    names: [eth0]
  rollout: {steps: [{nodes: "1", hold: a while}]}
