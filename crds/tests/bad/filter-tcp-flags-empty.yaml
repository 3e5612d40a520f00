# expect: no flag is listed: write set or unset, or remove tcpFlags
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-tcp-flags-empty
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      tcpFlags: {}
