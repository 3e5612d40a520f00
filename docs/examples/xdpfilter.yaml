# Drops common floods in the driver of eth0, on nodes labelled role=edge that serve HTTP and HTTPS.
# Before you apply it, check that the nodes run no other service on the ports of udp-flood and syn-elsewhere.
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: edge
spec:
  nodeSelector:
    matchLabels: {role: edge}
  interfaces:
    names: [eth0]
  rules:
  # Known senders of floods, whatever they send.
  - name: bad-nets
    action: Drop
    match:
      sources: {cidrs: [198.51.100.0/24, "2001:db8:bad::/48"]}
  # Fragments of UDP datagrams from the internet, where amplified replies come from. Private networks are exempt.
  - name: udp-fragments
    action: Drop
    match:
      protocols: [UDP]
      fragments: [First, Later]
      sources: {except: [10.0.0.0/8, 100.64.0.0/10, 172.16.0.0/12, 192.168.0.0/16, "fc00::/7"]}
  # Answers of reflectors whose service no node here uses: QOTD, chargen, CLDAP, SSDP and memcached. DNS and NTP are left
  # out, because a filter without connection tracking would drop the answers to the node's own questions as well.
  - name: amplification
    action: Drop
    match:
      protocols: [UDP]
      sourcePorts: ["17", "19", "389", "1900", "11211"]
  # Ports without a service. Replies from DNS, NTP and other well-known ports pass, because NAT may pick any port for a pod's query.
  - name: udp-flood
    action: Drop
    match:
      protocols: [UDP]
      sourcePorts: ["1024-65535"]
      destinationPorts: ["9", "5000-5999"]
  # New connections to well-known ports other than SSH, DNS, HTTP, BGP and HTTPS.
  - name: syn-elsewhere
    action: Drop
    match:
      protocols: [TCP]
      destinationPorts: ["1-21", "23-52", "54-79", "81-178", "180-442", "444-1023"]
      tcpFlags: {set: [SYN], unset: [ACK]}
