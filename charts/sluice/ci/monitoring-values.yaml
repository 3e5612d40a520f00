# ServiceMonitors, alerts, the dashboard and tracing, with restricted ingress.
serviceMonitor:
  enabled: true
  interval: 15s
  labels: {release: prometheus}
prometheusRule:
  enabled: true
  labels: {release: prometheus}
dashboard: {enabled: true}
tracing: {endpoint: "http://collector.monitoring:4317", nodes: 20}
networkPolicy:
  agentsFrom: [10.0.0.0/16, "2001:db8::/48"]
  metricsFrom:
  - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
