# expect: the name is longer than 63 characters, the limit for counters and metrics: shorten it
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-name-too-long-nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn
spec:
  interfaces:
    names: [eth0]
