# expect: value has bits outside mask: write a mask that covers it
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-mark-beyond-mask
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Mark
    mark: {value: 16, mask: 15}
