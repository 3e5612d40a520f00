apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-defences
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: challenge
    action: Challenge
    match: {protocols: [TCP], destinationPorts: ["443"]}
  - name: unrequested
    action: Drop
    match: {protocols: [UDP], sourcePorts: ["53"], connection: Unrequested}
