# expect: newFlowsPerSecondPerSource needs a total: add newFlowsPerSecond
apiVersion: sluice.dev/v1alpha1
kind: XdpProtection
metadata:
  name: protection-capacity-source-without-total
spec:
  interfaces: {names: [eth0]}
  services: [{protocol: TCP, port: 443, capacity: {requestsPerSecond: 100, newFlowsPerSecondPerSource: 5}}]
