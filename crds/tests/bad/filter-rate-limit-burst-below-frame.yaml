# expect: burst is smaller than a full-size frame, which would never pass: write at least 1518
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-rate-limit-burst-below-frame
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: RateLimit
    rateLimit: {bytesPerSecond: 100000, burst: 1517}
