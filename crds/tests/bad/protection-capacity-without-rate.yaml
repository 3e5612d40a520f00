# expect: states no limit: write newFlowsPerSecond, requestsPerSecond or connectionsPerSource
apiVersion: sluice.dev/v1alpha1
kind: XdpProtection
metadata:
  name: protection-capacity-without-rate
spec:
  interfaces: {names: [eth0]}
  services: [{protocol: TCP, port: 443, capacity: {}}]
