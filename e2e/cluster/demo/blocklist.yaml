apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: blocklist}
spec:
  interfaces: {defaultRoute: true}
  rules:
  - {name: bad-net, action: Drop, match: {sources: {cidrs: [198.51.100.0/24]}}}
