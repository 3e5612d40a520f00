apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: filter-patterns
spec:
  interfaces:
    names: [eth0]
  rules:
  - name: dns
    action: Drop
    laterFragments: Drop
    match:
      dns: {names: ["*.www.example.uk"], types: [A, ANY, 65], ignoreCase: false, malformed: true}
  - name: p0f
    action: Pass
    laterFragments: NoMatch
    match:
      p0f: ["*:64:0:*:mss*20,10:mss,sok,ts,nop,ws:df,id+:0"]
  - name: pcap
    action: Count
    match:
      pcap: udp src port 123 and udp[8] & 7 = 7
