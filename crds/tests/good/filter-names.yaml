apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: names
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: services
    comment: "Mail & web <for everybody>"
    action: Pass
    match:
      protocols: [TCP]
      destinationPorts: [ssh, http, https, submissions, ftp-data, 8080, "9000-9100"]
  - name: ping
    action: Pass
    match:
      sources: {cidrs: ["2001:db8::/32"]}
      icmp: [{type: echo-request}]
  - name: path-mtu
    action: Pass
    match:
      icmp: [{type: packet-too-big}, {family: IPv4, type: destination-unreachable, code: 4}]
