# expect: action RateLimit requires a rate: add rateLimit with packetsPerSecond or bytesPerSecond, and burst
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-rate-limit-missing
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: RateLimit
