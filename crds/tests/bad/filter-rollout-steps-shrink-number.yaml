# expect: each step needs more nodes than the previous one, because nodes is cumulative: increase it
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-rollout-steps-shrink-number
spec:
  interfaces:
    names: [eth0]
  rollout: {steps: [{nodes: "10"}, {nodes: "9"}]}
