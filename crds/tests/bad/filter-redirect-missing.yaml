# expect: action Redirect and the field redirect need each other: write both, or neither
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-redirect-missing
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Redirect
