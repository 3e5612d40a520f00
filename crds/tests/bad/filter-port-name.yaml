# expect: Invalid value: "web": spec.rules[0].match.destinationPorts[0] in body should match '^(ftp-data|ftp|ssh|
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-port-name
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      destinationPorts: [web]
