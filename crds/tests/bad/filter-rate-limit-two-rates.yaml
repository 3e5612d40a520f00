# expect: exactly one rate is required: write packetsPerSecond, packetsPerMinute, packetsPerHour or bytesPerSecond
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-rate-limit-two-rates
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: RateLimit
    rateLimit: {packetsPerSecond: 10, bytesPerSecond: 100000, burst: 2000}
