# expect: "101%" is not a node count: write a number such as 3 or a percentage such as 10%
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-rollout-step-share-beyond
spec:
  interfaces:
    names: [eth0]
  rollout: {steps: [{nodes: "101%"}]}
