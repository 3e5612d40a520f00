# expect: "1.1" is not a ratio: write a number from 0 to 1, such as 0.05
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-rollout-drop-ratio-beyond
spec:
  interfaces:
    names: [eth0]
  rollout: {gates: {maxDropRatio: "1.1"}}
