apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-reject
spec:
  interfaces:
    names: [eth0]
  defaultAction: Reject
  rules:
  - name: ident
    action: Reject
    log: false
    match: {protocols: [TCP], destinationPorts: ["113"]}
