# Agents on edge nodes only, with a private registry, custom paths, an address pool and feeds.
image: {registry: registry.example/sluice, tag: 1.2.3, pullPolicy: Always}
imagePullSecrets: [{name: registry}]
agent:
  nodeSelector: {role: edge}
  statePath: /mnt/state
  metricsPort: 9999
  updateStrategy: {maxUnavailable: 1}
fleet:
  failsafe:
    ports: [{port: 22, protocol: 6, sources: [10.0.0.0/8]}]
  addressPools: [{name: public, prefixes: [203.0.113.0/24], namespaces: [web]}]
  feedTargets: [{prefix: 10.1.0.0/16, ports: [443]}]
addressSets: {configMapNamespaces: [lists]}
