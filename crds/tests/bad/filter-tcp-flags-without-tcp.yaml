# expect: tcpFlags never match without the protocol TCP: add TCP to protocols, or remove tcpFlags
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-tcp-flags-without-tcp
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      protocols: [UDP]
      tcpFlags: {set: [SYN]}
