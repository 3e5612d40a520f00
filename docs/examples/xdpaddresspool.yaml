# Addresses for the Services of some namespaces. docs/guides/load-balancer.md explains the fields.
apiVersion: sluice.dev/v1alpha1
kind: XdpAddressPool
metadata:
  name: storefront
spec:
  addresses: [198.51.100.200-198.51.100.220, "2001:db8:5::/120"]
  namespaceSelectors:
  - matchLabels: {team: storefront}
