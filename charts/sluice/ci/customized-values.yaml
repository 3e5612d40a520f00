# Name overrides, an image per component, and settings for pods and monitors.
nameOverride: xdp
fullnameOverride: xdp
commonLabels: {team: network}
operator:
  replicas: 3
  image:
    repository: registry.example/mirror/operator
    digest: sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
  extraArgs: [--traced-nodes=10]
  extraEnv: [{name: HTTPS_PROXY, value: "http://proxy.example:3128"}]
  extraVolumes: [{name: scratch, emptyDir: {}}]
  extraVolumeMounts: [{name: scratch, mountPath: /scratch}]
  podAnnotations: {example.com/owner: operator}
  podLabels: {tier: operator}
  podSecurityContext: {runAsUser: 1000}
  securityContext: {readOnlyRootFilesystem: false}
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms: [{matchExpressions: [{key: infra, operator: Exists}]}]
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
      - {topologyKey: example.com/rack, labelSelector: {matchLabels: {tier: operator}}}
  topologySpreadConstraints:
  - {maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {tier: operator}}}
agent:
  image: {tag: 1.2.3, pullPolicy: Always}
  extraArgs: [--report-interval=5s]
  extraEnv: [{name: SLUICE_SET_PREFIXES, value: "100000"}]
  extraVolumes: [{name: scratch, emptyDir: {}}]
  extraVolumeMounts: [{name: scratch, mountPath: /scratch}]
  podAnnotations: {example.com/owner: agent}
  podLabels: {tier: agent}
  podSecurityContext: {supplementalGroups: [1000]}
  securityContext: {seLinuxOptions: {type: sluice_agent_t}}
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms: [{matchExpressions: [{key: edge, operator: Exists}]}]
cli:
  image: {repository: registry.example/mirror/cli, tag: 1.2.3}
  resources: {requests: {cpu: 10m}}
  podAnnotations: {example.com/owner: cli}
  podLabels: {tier: cli}
podMonitor:
  enabled: true
  scrapeTimeout: 5s
  annotations: {example.com/owner: monitoring}
  relabelings: [{sourceLabels: [__meta_kubernetes_pod_node_name], targetLabel: node}]
  metricRelabelings: [{sourceLabels: [__name__], regex: sluice_agent_rule_bytes_total, action: drop}]
prometheusRule: {enabled: true, annotations: {example.com/owner: monitoring}}
dashboard: {enabled: true, annotations: {grafana_folder: Network}}
