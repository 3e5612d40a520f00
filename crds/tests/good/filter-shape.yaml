apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-shape
spec:
  interfaces:
    names: [eth0]
  attach: {hook: TcEgress}
  rules:
  - name: guest
    action: Shape
    shape: {rate: 20Mbit, queueBytes: 262144}
    match: {destinations: {cidrs: [192.0.2.7]}}
