# Limits the abuse that nodes and their pods can send to the internet.
apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata:
  name: egress
spec:
  interfaces:
    defaultRoute: true
  attach: {hook: TcEgress}
  rules:
  # Source addresses that are never valid on a network. To be stricter, list your node and pod ranges under sources.except instead.
  - name: forged-sources
    action: Drop
    match: {sources: {cidrs: [127.0.0.0/8, 224.0.0.0/4, "::1/128", "ff00::/8"]}}
  # Private networks are exempt from the next two rules, so an internal mail relay and cluster DNS keep working.
  - name: mail
    action: Drop
    match:
      protocols: [TCP]
      destinationPorts: ["25"]
      destinations: {except: [10.0.0.0/8, 100.64.0.0/10, 172.16.0.0/12, 192.168.0.0/16, "fc00::/7"]}
  - name: amplifiers
    action: RateLimit
    rateLimit: {packetsPerSecond: 1000, burst: 2000}
    match:
      protocols: [UDP]
      sourcePorts: ["53", "123", "1900", "11211"]
      destinations: {except: [10.0.0.0/8, 100.64.0.0/10, 172.16.0.0/12, 192.168.0.0/16, "fc00::/7"]}
