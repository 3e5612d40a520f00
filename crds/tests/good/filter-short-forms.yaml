apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-short-forms
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: a
    action: Drop
    match:
      protocols: [tcp, Udp, 132]
      destinationPorts: [53, "80-90", 999-1000]
      sources: {cidrs: [192.0.2.7, "2001:db8::7"]}
