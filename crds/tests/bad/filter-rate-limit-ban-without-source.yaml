# expect: banFor needs a limit for each source: write per: Source or per: SourcePrefix, or remove banFor
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-rate-limit-ban-without-source
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: RateLimit
    rateLimit: {packetsPerSecond: 10, burst: 10, banFor: 10m}
