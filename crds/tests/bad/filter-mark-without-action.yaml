# expect: mark applies only to action Mark: write action: Mark, or remove mark
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-mark-without-action
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Count
    mark: {value: 1}
