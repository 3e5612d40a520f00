image:
  registry: registry.example.com/sluice
operator:
  # A wrong image tag then leaves the old operator running. Remove this line if only one node can run the operator.
  startFirst: true
  persistence:
    enabled: false
addressSets:
  configMapNamespaces: [sluice-system]
fleet:
  adminNetworks: [203.0.113.0/24]
