apiVersion: sluice.dev/v1alpha1
kind: XdpAddressPool
metadata:
  name: address-pool-full
spec:
  addresses: [203.0.113.0/24, 192.0.2.10-192.0.2.20, "2001:db8::1"]
  autoAssign: false
  avoidBuggyIPs: true
  priority: -5
  namespaces: [web]
  namespaceSelectors: [{matchLabels: {team: web}}]
  serviceSelectors: [{matchExpressions: [{key: tier, operator: In, values: [gold]}]}]
  nodeSelector: {matchLabels: {role: edge}}
  interfaces: {names: [eth1]}
  bgp: {enabled: true, peers: [border]}
  layer2: {enabled: false}
  withoutEndpoints: Withdraw
  sharing: [{namespaces: [web, mail]}]
  webhook: hetzner
