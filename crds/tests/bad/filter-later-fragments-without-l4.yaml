# expect: laterFragments has no effect in a rule without ports, tcpFlags, icmp, dns, p0f or a payload match from L4 or Payload: remove it
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-later-fragments-without-l4
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    laterFragments: Drop
    match:
      protocols: [UDP]
