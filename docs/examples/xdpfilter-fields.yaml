# Shows how to match Ethernet fields, IP header fields and payload bytes.
# Rules in Audit mode only count: enforced, they would cut traffic that many networks need, such as jumbo frames, BGP or VLANs.
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: fields
spec:
  interfaces:
    defaultRoute: true
  # The filter expires at this time.
  expiresAt: "2099-01-31T00:00:00Z"
  rules:
  - name: source-routes
    action: Drop
    match: {ipOptions: [LSRR, SSRR]}
  - name: routing-headers
    action: Drop
    match: {extensionHeaders: [Routing]}
  - name: fragments-of-udp
    action: Drop
    mode: Audit
    match: {protocols: [UDP], fragments: [Any]}
  - name: expiring
    action: Drop
    mode: Audit
    match: {ttl: ["0-1"], protocols: [TCP, UDP]}
  - name: too-long
    action: Drop
    mode: Audit
    match: {length: ["1501-"]}
  - name: marked-by-strangers
    action: Drop
    mode: Audit
    match:
      dscp: [EF, CS6, CS7]
      sources: {except: [192.0.2.0/24, "2001:db8::/32"]}
  - name: guests
    action: Drop
    mode: Audit
    match:
      # Most NICs strip VLAN tags, and the filter is rejected there until that is turned off: see docs/reference/match-fields.md.
      # vlans: {outer: ["100-199"], inner: [none]}
      destinationMacs: ["02:00:5e:00:00:00/ff:ff:ff:00:00:00"]
  - name: ntp-monlist
    action: Drop
    match:
      protocols: [UDP]
      destinationPorts: ["123"]
      payload:
      - {from: Payload, offset: 0, value: "0x07", mask: "0x07"}
      - {from: Payload, offset: 3, value: "0x2a"}
  - name: tunnels-of-layer-2
    action: Drop
    mode: Audit
    match: {etherTypes: [PPPoESession, MPLS, "0x88e5"]}
