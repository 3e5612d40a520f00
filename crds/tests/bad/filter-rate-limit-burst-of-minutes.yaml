# expect: burst exceeds one hour of traffic: write at most 60 times packetsPerMinute
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-rate-limit-burst-of-minutes
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: RateLimit
    rateLimit: {packetsPerMinute: 10, burst: 601}
