# expect: "few" is not a node count: write a number such as 3 or a percentage such as 10%
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-rollout-unreachable
spec:
  interfaces:
    names: [eth0]
  rollout: {maxUnreachable: few}
