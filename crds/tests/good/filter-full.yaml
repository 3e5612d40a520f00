# Every field of a filter.
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: full
spec:
  expiresAt: "2099-01-31T01:00:00.5+01:00"
  nodeSelector:
    matchLabels:
      role: edge
    matchExpressions:
    - {key: topology.kubernetes.io/zone, operator: In, values: [a, b]}
    - {key: example.org/quarantined, operator: DoesNotExist}
  interfaces:
    names: [eth0]
    patterns: ["ens[0-9]*"]
    defaultRoute: true
  attach:
    mode: Native
    hook: Xdp
  priority: -100
  mode: Audit
  defaultAction: Drop
  malformed: Drop
  allowEstablished: true
  rules:
  - name: bad-nets
    action: Drop
    match:
      sources:
        cidrs: [192.0.2.0/24, "2001:db8::/32", 0.0.0.0/1]
        sets: [scanners, spamhaus.drop]
        except: [192.0.2.7/32, "2001:db8:1::/48"]
  - name: not-ours
    action: Next
    match:
      destinations:
        except: [203.0.113.0/24]
  - name: web
    action: Pass
    mode: Enforce
    laterFragments: NoMatch
    match:
      protocols: [TCP, "17"]
      sourcePorts: ["1024-65535"]
      destinationPorts: ["80", "443", "8000-8100", "7-7", "0"]
  - name: syn-flood
    action: Drop
    laterFragments: Drop
    match:
      protocols: [TCP]
      tcpFlags:
        set: [SYN]
        unset: [ACK, RST]
      tcpWindow: 1024
      ipId: 54321
  - name: ping
    action: Drop
    match:
      icmp:
      - {type: 8}
      - {type: 3, code: 4}
      - {family: IPv6, type: 135, code: 0}
      - {family: IPv6}
  - name: tunnels
    action: Drop
    match:
      protocols: [GRE, ESP, AH, IPv4, IPv6, SCTP, OSPFIGP, IPv6-ICMP, Mobility Header, "0", "253", "255"]
  - name: fragments
    action: Drop
    mode: Audit
    match:
      fragments: [Tiny, Later, First, None]
  - name: header
    action: Drop
    match:
      length: ["0-63", "1501-", "576"]
      ttl: ["0-1", "65-", "255"]
      dscp: [EF, AF41, VOICE-ADMIT, "0", "8-15"]
      ecn: [Not-ECT, ECT(1), CE, "1-2"]
  - name: options
    action: Drop
    match:
      fragments: [Any]
      ipOptions: [Any, RecordRoute, Timestamp, Security, LSRR, StreamId, SSRR, RouterAlert, Other]
  - name: chain
    action: Drop
    match:
      extensionHeaders: [Any, HopByHop, Routing, Fragment, Authentication, DestinationOptions, Mobility, HIP, Shim6]
  - name: frame
    action: Drop
    match:
      sourceMacs: ["02:00:00:00:00:01", "02:00:5E:00:00:00/ff:ff:ff:00:00:00"]
      destinationMacs: ["ff:ff:ff:ff:ff:ff", "01:00:00:00:00:00/01:00:00:00:00:00"]
      vlans: {outer: ["10", "20-29", none], inner: ["0", "4095", none]}
      etherTypes: [ARP, IPv4, PPPoESession, "0x0600", "0x88CC"]
  - name: bytes
    action: Drop
    laterFragments: Drop
    match:
      payload:
      - {from: L2, offset: 12, value: "0x0800"}
      - {from: L3, offset: 0, value: "0x45", mask: "0xff"}
      - {from: L4, offset: 1500, value: "0x00112233445566778899aAbBcCdDeEfF"}
      - {from: Payload, offset: 0, value: "0x1700", mask: "0xff00"}
  - name: everything-else
    action: Count
  - name: new-connections
    action: RateLimit
    rateLimit: {packetsPerSecond: 20000, burst: 40000, per: SourcePrefix, prefix: {ipv4: 24, ipv6: 64}}
    match:
      tcpFlags:
        set: [SYN]
  - name: volume
    action: RateLimit
    mode: Audit
    rateLimit: {bytesPerSecond: 12500000000, burst: 1518, per: SourceMac}
  - name: marked
    action: Mark
    mark: {value: 16, mask: 255}
  - name: marked-whole
    action: Mark
    mark: {value: 4294967295}
  - name: rest
    action: Drop
    match: {}
  rollout:
    canary:
      matchLabels:
        sluice.dev/canary: "true"
    steps:
    - {nodes: "3", hold: 10m}
    - {nodes: "10%", hold: 30s}
    - {nodes: "50%"}
    gates: {maxRejects: 1, maxDropRatio: "0.05", maxBalancerErrorRatio: "0.01", maxNsPerPacket: 500}
    maxUnreachable: 1%
    autoRollback: false
    confirmTimeout: 30s
