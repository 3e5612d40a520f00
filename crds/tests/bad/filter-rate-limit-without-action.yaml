# expect: rateLimit applies only to action RateLimit: write action: RateLimit, or remove rateLimit
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-rate-limit-without-action
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    rateLimit: {packetsPerSecond: 10, burst: 10}
