# expect: laterFragments has no effect in a rule without ports, tcpFlags, icmp, dns, p0f or a payload match from L4 or Payload: remove it
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-later-fragments-with-payload-of-l3
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    laterFragments: Drop
    match:
      payload:
      - {from: L3, offset: 0, value: "0x45"}
