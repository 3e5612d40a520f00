# expect: action Mark requires a mark: add mark with value
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-mark-missing
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Mark
