image:
  # Images are REGISTRY/sluice-operator, /sluice-agent and /kubectl-sluice.
  registry: localhost
  # Empty: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Where operator and agents listen, for each other, probes and metrics: 0.0.0.0 is every IPv4 address of theirs, "[::]" every IPv6
# address as well. That is for clusters whose pods have IPv6 addresses, alone or before others; nodes must have IPv6 then.
listenAddress: 0.0.0.0

crds:
  # The CRDs are part of the release, so that an upgrade upgrades them.
  install: true
  # They, and with them every policy, outlive `helm uninstall`.
  keep: true

ca:
  # Secret with ca.crt and ca.key (an authority that may sign others). Empty: one is made at the first install and kept by
  # upgrades. Name one where the chart is rendered without the cluster (GitOps), or each rendering makes a new authority.
  existingSecret: ""
  # Its ca.crt (PEM), where the chart is rendered without the cluster; else Helm reads it from the Secret.
  certificate: ""

# Fleet configuration: what no author of policies may change.
fleet:
  failsafe:
    # Local ports that stay reachable at a node's own addresses (at most 8). protocol: 6 TCP, 17 UDP.
    # sources: prefixes from which the port is reached, as [10.0.0.0/8]; without it from everywhere (at most 32 in all).
    ports:
    - {port: 22, protocol: 6}
    - {port: 10250, protocol: 6}
    - {port: 9443, protocol: 6}
    # Of nodes that run the control plane, too: the API server, and etcd for its clients and its other members.
    - {port: 6443, protocol: 6}
    - {port: 2379, protocol: 6}
    - {port: 2380, protocol: 6}
    # Packets per second of one source above which the rules apply again, and its burst.
    packetsPerSecond: 10000
    burst: 20000
    # Remote endpoints whose replies are always let in: {address: 192.0.2.1, port: 53}. The API server's are added to them,
    # but not that of a load balancer by which kubelets reach it: name it here.
    controlEndpoints: []
    # Built-in exceptions to turn off, as listed in docs/writing-filters.md.
    # disabled: [DHCP, OSPF]
  # Virtual addresses that XdpLoadBalancers may claim; without a pool no balancer is admitted.
  # - {name: public, prefixes: [203.0.113.0/24], namespaces: [web]}      (no namespaces: every one)
  addressPools: []
  # Where feeds of XdpAddressSets may be fetched from although it is inside; elsewhere only public addresses are.
  # - {prefix: 10.1.0.0/16, ports: [443]}      (no ports: every one)
  # - {host: lists.example.com}                (a name that a proxy resolves)
  feedTargets: []
  # Prefixes that a filter's allowCluster passes in addition to the nodes, their spec.podCIDRs and the API server.
  # List the pod network here if the CNI assigns addresses from pools of its own, as Calico and Cilium do by default.
  # clusterNetworks: [10.244.0.0/16]

addressSets:
  # Namespaces whose ConfigMaps XdpAddressSets may name; they must exist. The operator may read those of no other.
  configMapNamespaces: []

operator:
  # 1, or 3, of which any one may be lost: each on a node and a volume of its own. From 1 to 3 is an upgrade; back is not, see
  # docs/replicas.md.
  replicas: 1
  # In the node's network the failsafe protects it as it does the node; ports 9443 and metricsPort are then the node's.
  hostNetwork: true
  metricsPort: 9465
  # Additional environment variables, such as a proxy for feeds: [{name: HTTPS_PROXY, value: "http://proxy.example:3128"}]
  extraEnv: []
  persistence:
    # Without a volume the agreed state is lost with the pod, and agents refuse the new one until it is recovered.
    enabled: true
    size: 1Gi
    # Empty: the cluster's default class; the install fails at once if there is none. "-": no class, for a volume created by hand.
    storageClass: ""
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 1Gi}
  # One that is to outlive ordinary pods where memory is short. Empty: none.
  priorityClassName: system-cluster-critical
  # Labels of your own are added to these, which say what the images are for; null takes one away.
  nodeSelector: {kubernetes.io/os: linux, kubernetes.io/arch: amd64}
  tolerations: []
  # RUST_LOG: a level, or TARGET=LEVEL separated by commas.
  logLevel: info,openraft=off

agent:
  # Nodes that run an agent. Policies select among these; one that should have an agent and never had any counts as
  # unreachable. Labels of your own are added to these.
  nodeSelector: {kubernetes.io/os: linux, kubernetes.io/arch: amd64}
  # Everywhere: a node that is protected only when it is healthy is not protected.
  tolerations:
  - operator: Exists
  # Before ordinary pods of the node, so that they are not started without it. Empty: none.
  priorityClassName: system-node-critical
  updateStrategy:
    # Agents that are replaced at a time, a number or a share of the nodes. What is attached stays meanwhile.
    maxUnavailable: 10%
  # Nodes keep ordinary pods away by the taint sluice.dev/agent-not-ready until their agent has programmed what is meant for
  # them. Nodes must register with it (registerWithTaints of the kubelet); the operator takes it off, and puts it on again
  # when a node was lost or has booted. See docs/kubernetes.md.
  readinessTaint: false
  # Where the state and the pins are on the node.
  statePath: /var/lib/sluice-agent
  bpffsPath: /sys/fs/bpf
  metricsPort: 9464
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 512Mi}
  logLevel: info

tracing:
  # OpenTelemetry collector that traces of edits go to (OTLP over gRPC), as http://collector.observability:4317. Empty: none.
  # Agents reach it from their nodes' network: see docs/tracing.md.
  endpoint: ""
  # So many nodes of an edit are traced, about.
  nodes: 100

uninstall:
  # Before the release goes, every node detaches. If false, nodes go on with what they enforce, and nobody tells them anything else.
  detach: true
  # After so long without another node that detached, the rest is named as not reached.
  timeoutSeconds: 60

# Who may come in, for networks that heed it. Pods in their node's network (agents, and the operator with hostNetwork) are left
# to the node's firewall by most.
networkPolicy:
  enabled: true
  # Prefixes of the nodes, as [10.0.0.0/16], from which agents reach the operator. Empty: everywhere, TLS decides.
  agentsFrom: []
  # Peers (as in a NetworkPolicy) that may scrape metrics. Empty: everybody.
  # - {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}
  metricsFrom: []

# For the Prometheus operator: scrape pods, or Services; one of both. interval: as 30s; empty for Prometheus's own.
# labels: what its selectors ask for, as {release: prometheus}.
podMonitor:
  enabled: false
  interval: ""
  labels: {}
serviceMonitor:
  enabled: false
  interval: ""
  labels: {}

# Alerts, as a PrometheusRule.
prometheusRule:
  enabled: false
  labels: {}

# A Grafana dashboard, as a ConfigMap that Grafana's sidecar finds by these labels.
dashboard:
  enabled: false
  labels: {grafana_dashboard: "1"}
