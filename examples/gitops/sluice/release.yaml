apiVersion: source.toolkit.fluxcd.io/v1
kind: OCIRepository
metadata: {name: sluice, namespace: sluice-system}
spec:
  interval: 1h
  url: oci://registry.example.com/sluice/sluice
  ref: {tag: 0.9.0}
---
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: {name: sluice, namespace: sluice-system}
spec:
  interval: 10m
  timeout: 15m
  chartRef: {kind: OCIRepository, name: sluice}
  valuesFrom:
  - {kind: ConfigMap, name: sluice-values}
