# expect: the name is longer than 63 characters, the limit for plans and metrics: shorten it
apiVersion: sluice.dev/v1alpha1
kind: XdpAddressSet
metadata:
  name: set-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx
spec:
  entries: []
