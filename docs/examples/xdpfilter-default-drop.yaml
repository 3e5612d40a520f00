# An allow-list for a Kubernetes node's uplink. The cluster keeps working. From outside, only web traffic, NodePorts, BGP,
# ICMP and packets that look like replies get in. The filter keeps no state, so a sender can forge such replies.
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: default-drop
spec:
  # Label one node first, and check that it works.
  nodeSelector:
    matchLabels: {firewall: default-drop}
  interfaces:
    defaultRoute: true
  defaultAction: Drop
  allowEstablished: false
  # Nodes, pods and the API server: DNS, Services, scraping, overlays and BGP between nodes.
  # If your CNI has address pools of its own, list them in the Helm value fleet.clusterNetworks.
  allowCluster: true
  rules:
  - name: web
    action: Pass
    match: {protocols: [TCP, UDP], destinationPorts: ["80", "443"]}
  - name: node-ports
    action: Pass
    match: {protocols: [TCP, UDP], destinationPorts: ["30000-32767"]}
  # Replies to connections of the node and its pods. Masquerading may pick any port from 1024 on.
  - name: tcp-replies
    action: Pass
    match: {tcpFlags: {set: [ACK]}, destinationPorts: ["1024-65535"]}
  # Overlays accept packets from anyone, so a forged reply must not reach them.
  - name: overlays
    action: Drop
    match: {protocols: [UDP], destinationPorts: ["4789", "6081", "8472"]}
  - name: dns-and-ntp-replies
    action: Pass
    match: {protocols: [UDP], sourcePorts: ["53", "123"], destinationPorts: ["123", "1024-65535"]}
  # Routers outside the cluster that peer with the nodes.
  - name: bgp
    action: Pass
    match: {protocols: [TCP], destinationPorts: ["179"]}
  - name: icmp
    action: Pass
    match: {icmp: [{type: 0}, {type: 3}, {type: 8}, {type: 11}, {family: IPv6}]}
