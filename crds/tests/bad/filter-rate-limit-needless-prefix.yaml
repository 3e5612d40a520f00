# expect: prefix applies only to SourcePrefix: write per: SourcePrefix, or remove prefix
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-rate-limit-needless-prefix
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: RateLimit
    rateLimit: {packetsPerSecond: 10, burst: 10, per: Source, prefix: {ipv4: 24}}
