# expect: "7d" is not a time from 1s to 720h: write "30s", "10m" or "24h"
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-rate-limit-ban-of-days
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: RateLimit
    rateLimit: {packetsPerSecond: 10, burst: 10, per: Source, banFor: 7d}
