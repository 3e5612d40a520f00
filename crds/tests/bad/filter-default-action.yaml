# expect: spec.defaultAction: Unsupported value: "Deny": supported values: "Next", "Pass", "Drop", "Reject"
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-default-action
spec:
  interfaces:
    names: [eth0]
  defaultAction: Deny
