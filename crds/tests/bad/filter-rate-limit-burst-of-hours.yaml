# expect: burst exceeds one hour of traffic: write at most 3600 times packetsPerSecond
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-rate-limit-burst-of-hours
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: RateLimit
    rateLimit: {packetsPerSecond: 10, burst: 36001}
