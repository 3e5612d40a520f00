apiVersion: sluice.dev/v1alpha1
kind: XdpProtection
metadata:
  name: protection-full
spec:
  interfaces:
    defaultRoute: true
  nodeSelector:
    matchLabels: {role: edge}
  targets:
    cidrs: [203.0.113.0/24, "2001:db8::/48"]
  mode: Approve
  threshold: {packetsPerSecond: 50000, bitsPerSecond: 10000000000, baselineFactor: 3}
  neverDrop:
    cidrs: [192.0.2.0/24]
    sets: [partners]
  holdDown: 5m
  maxMitigations: 8
  defences: {synChallenge: true, outOfStateTcp: false, unrequestedUdp: true, heavySources: false}
