# Rolls a filter out in waves, and rolls it back if a gate fails: see docs/guides/rollouts.md.
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: ntp
spec:
  interfaces:
    defaultRoute: true
  rules:
  # NTP replies in mode 7, which amplification attacks use. Time replies are in mode 4 and pass.
  - name: monlist
    action: Drop
    match:
      protocols: [UDP]
      sourcePorts: ["123"]
      payload:
      - {from: Payload, offset: 0, value: "0x07", mask: "0x07"}
  rollout:
    canary:
      matchLabels: {sluice.dev/canary: "true"}
    steps:
    - {nodes: "10%", hold: 10m}
    - {nodes: "50%", hold: 30m}
    gates: {maxDropRatio: "0.05"}
    maxUnreachable: "1"
