# expect: "eth 0" is not a valid interface pattern: write a glob such as eth*
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-interface-pattern
spec:
  interfaces: {patterns: ["eth 0"]}
