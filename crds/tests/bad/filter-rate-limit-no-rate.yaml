# expect: exactly one rate is required: write packetsPerSecond, packetsPerMinute, packetsPerHour or bytesPerSecond
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-rate-limit-no-rate
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: RateLimit
    rateLimit: {burst: 2000}
