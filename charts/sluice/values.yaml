# Default values of the Sluice chart. README.md lists them in a table.

# Value of the label app.kubernetes.io/name. Empty: sluice. Selectors are immutable, so set it only at the first install.
nameOverride: ""
# Replaces the prefix "sluice" in resource names, except in the fixed names that README.md lists.
fullnameOverride: ""
# Labels for all pods and all resources except the CRDs.
commonLabels: {}

# Defaults for the three images. operator.image, agent.image and cli.image override them.
image:
  # The images are REGISTRY/sluice-operator, REGISTRY/sluice-agent and REGISTRY/kubectl-sluice.
  registry: localhost
  # Empty: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Address that the operator and the agents listen on. 0.0.0.0 covers IPv4; "[::]" covers IPv4 and IPv6, and needs IPv6 on the nodes.
# Use "[::]" if the primary address of pods is IPv6, or their probes fail.
listenAddress: 0.0.0.0

# Prefixes that may read metrics in addition to private networks, the cluster and fleet.adminNetworks.
metricsSources: []

crds:
  # Install and upgrade the CRDs with the release.
  install: true
  # Keep the CRDs, and therefore all policies, after `helm uninstall`.
  keep: true

ca:
  # Secret with the CA certificate (ca.crt) and its key (ca.key). Empty: the operator creates a CA in the Secret sluice-ca.
  existingSecret: ""
  # existingSecret has the keys tls.crt and tls.key, as cert-manager and `kubectl create secret tls` write them.
  certManager: false
  # The ca.crt of existingSecret, as PEM. Empty: the operator publishes the certificate from the Secret.
  certificate: ""

# Fleet-wide settings that policies cannot override. A change restarts the operator. See docs/reference/fleet.md.
fleet:
  # Traffic that a mistake in a filter cannot drop. Blocks, and rules that name a source or the port, still apply to strangers.
  failsafe:
    # Ports that stay reachable on each node's own addresses, at most 8. protocol is TCP (or 6) or UDP (or 17).
    # sources restricts a port to some prefixes, such as [10.0.0.0/8]. All ports together can have 32 sources.
    ports:
    # The kubelet and etcd are open only to the cluster, the nodes' subnets and adminNetworks.
    # SSH, the kubelet and the Sluice operator.
    - {port: 22, protocol: 6}
    - {port: 10250, protocol: 6}
    - {port: 9443, protocol: 6}
    # The API server, etcd clients and etcd peers on control plane nodes.
    - {port: 6443, protocol: 6}
    - {port: 2379, protocol: 6}
    - {port: 2380, protocol: 6}
    # Ports in addition to those above.
    # extraPorts: [{port: 2222, protocol: TCP}]
    # Rate limit per source address, and its burst in packets. The filter rules apply to packets above the limit.
    packetsPerSecond: 10000
    burst: 20000
    # Remote endpoints whose TCP replies pass, such as {address: 192.0.2.1, port: 6443}. The API server's endpoints are added
    # automatically. If kubelets reach the API server through a load balancer, list its address here.
    controlEndpoints: []
    # Built-in exceptions to turn off. See docs/reference/failsafe.md.
    # disabled: [DHCP, OSPF]
  # Your own prefixes and host names. If set, the failsafe keeps SSH open only for them.
  # adminNetworks: [203.0.113.0/24]
  # Keep the other failsafe ports, such as the API server's, open only for the cluster and adminNetworks.
  # restrictFailsafePorts: true
  # A mass deletion is held until you confirm it, here or with `kubectl sluice confirm-deletion`.
  # deletionGuard: {enabled: true, confirmed: [XdpFilter/old]}
  # Virtual IPs for Services and XdpLoadBalancers. Without a pool, none of them gets an address.
  # - {name: public, prefixes: [203.0.113.0/24], namespaces: [web]}      (without namespaces: all namespaces)
  addressPools: []
  # Webhooks that ask a provider to move the addresses of the XdpAddressPools that name them. See docs/guides/floating-ips.md.
  # addressWebhooks: [{name: hetzner, url: "http://127.0.0.1:9480/"}]
  # Private or internal destinations that XdpAddressSet feeds and webhooks may use. Public addresses are always allowed.
  # - {prefix: 10.1.0.0/16, ports: [443]}      (without ports: all ports)
  # - {host: lists.example.com}                (a host name that a proxy resolves)
  feedTargets: []
  # Secrets of feeds. Set the variable from a Secret in operator.extraEnv.
  # feedCredentials: [{url: "https://download.maxmind.com/", username: "123456", secretFromEnv: MAXMIND_KEY}]
  # Prefixes that a filter's allowCluster passes in addition to the nodes, their spec.podCIDRs and the API server.
  # List the pod network here if the CNI assigns addresses from pools of its own. The operator finds those of Calico and Cilium.
  # clusterNetworks: [10.244.0.0/16]
  # Limits on the flow samples that XdpProtections take, for one node and for all nodes together. These are the defaults.
  # sampling: {maxSamplesPerSecond: 2000, maxFleetSamplesPerSecond: 100000}
  # sflow:
  #   # Agents also send their samples to these sFlow collectors, at most 4. Use IP addresses, not host names.
  #   collectors: ["192.0.2.9:6343"]
  #   # The operator receives sFlow from switches at this UDP address, from these prefixes only. Set both or neither.
  #   # Only the leader listens, so switches must send to every replica. Filters on the replicas' nodes must pass the port.
  #   listen: 0.0.0.0:6343
  #   senders: [192.0.2.0/28]
  # notifications:
  #   # Each webhook receives a POST when a mitigation starts, changes its phase or ends. format is Json (the default) or Slack.
  #   # url is stored in a ConfigMap. For a secret URL, use urlFromEnv and set that variable in operator.extraEnv.
  #   webhooks:
  #   - {url: "https://hooks.example/sluice"}
  #   - {urlFromEnv: SLACK_WEBHOOK, format: Slack}

# Services of type LoadBalancer. Sluice serves those with loadBalancerClass: sluice.dev/xdp. See docs/guides/services.md.
services:
  # Also serve Services without a class. Enable this only if the cluster has no other load balancer implementation.
  default: false
  # Nodes that receive and balance the traffic of Services, as a label selector: {matchLabels: {role: edge}}
  # Empty: all nodes without the label node.kubernetes.io/exclude-from-external-load-balancers.
  nodeSelector: {}
  # Their interfaces, as in an XdpLoadBalancer: {names: [eth0]}. Empty: the interfaces with a default route.
  interfaces: {}
  # How packets reach another node: IPIP, GUE, or None to hand them to the receiving node's kube-proxy. Empty: IPIP.
  # Nodes use a tunnel only where its check passes. The annotation sluice.dev/forwarding overrides this for one Service.
  forwarding: ""

addressSets:
  # Namespaces in which the operator may read ConfigMaps for XdpAddressSets. The namespaces must exist.
  configMapNamespaces: []

operator:
  # 1 or 3. Three replicas need three nodes and three volumes, and tolerate the loss of one.
  # An upgrade can go from 1 to 3, but not back. See docs/operations/high-availability.md.
  replicas: 1
  image:
    # Image name with its registry. Empty: image.registry followed by /sluice-operator.
    repository: ""
    # Empty: image.tag.
    tag: ""
    # Pins the image, as sha256:HEX. A digest takes precedence over the tag, so change it at every upgrade.
    digest: ""
    # Empty: image.pullPolicy.
    pullPolicy: ""
  # Run in the node's network, where the failsafe protects the operator from filters. port and metricsPort must be free there.
  hostNetwork: true
  # Without a volume, keep the old pod during an upgrade until the new one has started. With hostNetwork, that needs a second node.
  # null: true if Helm finds one. Argo CD cannot look, so set it there.
  startFirst: null
  # The port for agents, replicas and the CLI. It replaces 9443 in fleet.failsafe.ports. Choose it at the first install.
  port: 9443
  metricsPort: 9465
  # Additional command-line arguments.
  extraArgs: []
  # Additional environment variables, such as a proxy for feeds: [{name: HTTPS_PROXY, value: "http://proxy.example:3128"}]
  # A webhook's URL can come from a Secret: [{name: SLACK_WEBHOOK, valueFrom: {secretKeyRef: {name: slack, key: url}}}]
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  # Further containers in the operator's pod, such as the receiver of an address webhook.
  extraContainers: []
  persistence:
    # Set this to false for a single replica. The operator then keeps its state in Secrets, and can move to any node.
    # The default is true so that an upgrade never drops a volume. See docs/operations/high-availability.md.
    enabled: true
    size: 1Gi
    # Empty: the default StorageClass; the install fails if there is none. "-": no class, for a volume that you create yourself.
    storageClass: ""
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 1Gi}
  podAnnotations: {}
  podLabels: {}
  # Both are merged over the defaults that README.md lists.
  podSecurityContext: {}
  securityContext: {}
  # Empty: no priority class.
  priorityClassName: system-cluster-critical
  # Your labels are merged with these, which match the platform of the images. Set a label to null to remove it.
  nodeSelector: {kubernetes.io/os: linux, kubernetes.io/arch: amd64}
  tolerations: []
  # With three replicas, the chart adds a pod anti-affinity that puts each on a different node.
  affinity: {}
  topologySpreadConstraints: []
  # RUST_LOG filter: a level, or comma-separated TARGET=LEVEL pairs.
  logLevel: info,openraft=off

agent:
  # The fields work as in operator.image. The default repository is image.registry followed by /sluice-agent.
  image:
    repository: ""
    tag: ""
    digest: ""
    pullPolicy: ""
  # Nodes that run an agent. Your labels are merged with these. Policies count a matching node without an agent as unreachable.
  # They also count a node that differs only in its architecture.
  nodeSelector: {kubernetes.io/os: linux, kubernetes.io/arch: amd64}
  # Agents tolerate all taints, so that unhealthy nodes stay protected.
  tolerations:
  - operator: Exists
  # Prefer nodeSelector to exclude nodes. With a required node affinity or narrower tolerations, the operator cannot tell which
  # nodes should run an agent: policies ignore nodes that never had one, and the alert SluiceNodesWithoutAgent includes them.
  affinity: {}
  # Schedules agents ahead of ordinary pods. Empty: no priority class.
  priorityClassName: system-node-critical
  updateStrategy:
    # Number or percentage of agents that are replaced at a time. Policies stay enforced while an agent restarts.
    maxUnavailable: 10%
  # Keep ordinary pods off a node until its policies are enforced. Nodes must register with the taint sluice.dev/agent-not-ready
  # (the kubelet's registerWithTaints). The operator removes the taint, and restores it when a node is lost or reboots.
  # See docs/install/kubernetes.md.
  readinessTaint: false
  # Another key for that taint, such as one that your autoscaler knows as a startup taint.
  readinessTaintKey: ""
  # Answer ARP and NDP for VIPs in a node's subnet. Turn it off if routers reach all VIPs through BGP or static routes.
  layer2: true
  # Send up to 1,000 ARP frames per second instead of 10, so that many VIPs fail over at once. Leave it off with dynamic ARP inspection.
  arpBursts: false
  # Log dropped packets, and those that a rule in Audit mode would drop. Each node writes at most 200 lines in 10 seconds.
  logDrops: false
  # Kernel routing table that has a route for each VIP that the node can serve, for BIRD or FRR to export. 0: no routes.
  routeTable: 5353
  # Host directory for the agent's plan and certificate.
  statePath: /var/lib/sluice-agent
  # Mount point of the BPF file system on the host.
  bpffsPath: /sys/fs/bpf
  # Mount that file system if the node lacks it, as on kind, k3d and Docker Desktop. This adds a privileged init container.
  mountBpffs: false
  metricsPort: 9464
  # Additional command-line arguments, such as [--report-interval=5s].
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  resources:
    # On a busy node, the CPU request decides how soon the agent applies a change of backends.
    # The memory includes the kernel's tables for an XdpProtection.
    requests: {cpu: 250m, memory: 192Mi}
    limits: {memory: 512Mi}
  podAnnotations: {}
  podLabels: {}
  # Both are merged over the defaults that README.md lists. The agent needs uid 0 and the capabilities BPF, NET_ADMIN, NET_RAW and
  # PERFMON.
  podSecurityContext: {}
  securityContext: {}
  # RUST_LOG filter, as for the operator.
  logLevel: info

# The pods that run kubectl-sluice: the uninstall Job and `helm test`.
# They use the operator's hostNetwork, nodeSelector, tolerations and node affinity.
cli:
  # The fields work as in operator.image. The default repository is image.registry followed by /kubectl-sluice.
  image:
    repository: ""
    tag: ""
    digest: ""
    pullPolicy: ""
  # Empty: requests of 50m CPU and 64Mi, and a memory limit of 1Gi.
  resources: {}
  podAnnotations: {}
  podLabels: {}
  # Both are merged over the defaults that README.md lists.
  podSecurityContext: {}
  securityContext: {}

tracing:
  # OTLP/gRPC endpoint for traces of policy changes, such as http://collector.observability:4317. Empty: no tracing.
  # Agents connect to it from the node's network. See docs/operations/logging.md.
  endpoint: ""
  # Approximate number of nodes that are traced for each change.
  nodes: 100

upgrade:
  # Start each new image in a Job first, so that a wrong one stops the upgrade before it changes anything.
  checkImages: true

uninstall:
  # Detach Sluice from every node during `helm uninstall`. If false, nodes keep enforcing their last policies.
  detach: true
  # If no further node detaches for this long, the uninstall lists the remaining nodes and continues.
  timeoutSeconds: 60

# Ingress NetworkPolicies for the operator and the agents. Most CNIs do not apply them to pods in the node's network: the agents,
# and the operator with hostNetwork. Use the node's firewall for those.
networkPolicy:
  enabled: true
  # Node prefixes from which agents may connect to the operator, such as [10.0.0.0/16]. Empty: any address. Mutual TLS always applies.
  agentsFrom: []
  # NetworkPolicy peers that may scrape metrics. Empty: any peer.
  # - {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}
  metricsFrom: []

# Scraping by the Prometheus Operator. Enable either podMonitor or serviceMonitor; they have the same fields.
podMonitor:
  enabled: false
  # Durations such as 30s. Empty: the Prometheus defaults.
  interval: ""
  scrapeTimeout: ""
  # Labels that your Prometheus selects monitors by, such as {release: prometheus}.
  labels: {}
  annotations: {}
  # Relabeling rules for targets, applied before the scrape.
  relabelings: []
  # Relabeling rules for samples, applied before ingestion.
  metricRelabelings: []
serviceMonitor:
  enabled: false
  interval: ""
  scrapeTimeout: ""
  labels: {}
  annotations: {}
  relabelings: []
  metricRelabelings: []

# A PrometheusRule with Sluice's alerts.
prometheusRule:
  enabled: false
  # URL at which you host docs/operations/alerts.md. Each alert links to its section there. Empty: the path in the repository.
  runbookUrl: ""
  labels: {}
  annotations: {}

# A ConfigMap with a Grafana dashboard. Grafana's sidecar finds it by its labels.
dashboard:
  enabled: false
  labels: {grafana_dashboard: "1"}
  annotations: {}
