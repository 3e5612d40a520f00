# Prometheus alerts for Sluice. A test checks that every metric used here is listed in docs/reference/metrics.md.
groups:
- name: sluice-operator
  rules:
  - alert: SluiceNobodyDecides
    expr: absent(sluice_raft_leads == 1)
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: The Sluice operator has no leader
      runbook_url: docs/operations/alerts.md#sluicenobodydecides
      description: >-
        Nodes keep enforcing their current policies, but changes are not applied and statuses are not updated. Check the operator pods
        and run "kubectl sluice replicas".
  - alert: SluiceReplicaMissing
    expr: count(sluice_raft_leads) < max(sluice_raft_voters)
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A Sluice operator replica is down
      runbook_url: docs/operations/alerts.md#sluicereplicamissing
      description: >-
        If another replica fails, the operator loses its quorum. Run "kubectl sluice replicas" to find the replica, then check its pod.
  - alert: SluiceReplicaBehind
    expr: scalar(max(sluice_raft_applied_index)) - sluice_raft_applied_index > 1000
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Operator replica {{ $labels.pod }} is {{ $value }} log entries behind
      runbook_url: docs/operations/alerts.md#sluicereplicabehind
      description: Agents connected to this replica receive updates late. Check the replica's log and the latency of its disk.
  - alert: SluiceApiServerLost
    expr: max(sluice_problem{kind="ApiServer"})
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: 'The Sluice operator cannot read the API server'
      runbook_url: docs/operations/alerts.md#sluiceapiserverlost
      description: >-
        Nodes keep their policies, but edits are not applied and Services do not follow their pods. The leader's log has the error.
  - alert: SluiceStoreLost
    expr: count(sluice_problem{kind="XdpNode", reason=~"EpochAhead|ObjectsKept"})
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: 'The Sluice operator has lost its data, and {{ $value }} nodes have something that it lacks'
      runbook_url: docs/operations/alerts.md#sluicestorelost
      description: >-
        The nodes keep their last policies. "kubectl sluice status" lists what is missing. Restore that, or run "kubectl sluice recover".
  - alert: SluiceCheckpointAtRisk
    expr: max by (reason) (sluice_problem{kind="Checkpoint", state!="secondary"})
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: 'A new Sluice operator pod might lose state ({{ $labels.reason }})'
      runbook_url: docs/operations/alerts.md#sluicecheckpointatrisk
      description: >-
        The operator has no volume, and its checkpoint is large or not saved. "kubectl sluice status" shows the cause.
  - alert: SluiceUpgradeStalled
    expr: count(count by (version) (sluice_build_info)) > 1
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Sluice's operator and agents have run different versions for 15 minutes
      runbook_url: docs/operations/alerts.md#sluiceupgradestalled
      description: >-
        All nodes keep filtering, but an agent that is not upgraded may get no updates. "kubectl sluice nodes -o wide" shows each
        agent's version. Finish the upgrade, or roll it back.
  - alert: SluiceAgentOutdated
    expr: label_replace(max by (name) (sluice_problem{kind="XdpNode", reason="AgentOutdated"}), "node", "$1", "name", "(.*)")
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: 'The agent on node {{ $labels.node }} is more than one release older than the operator'
      runbook_url: docs/operations/alerts.md#sluiceagentoutdated
      description: The node keeps enforcing its last policies, but gets no edits, blocks or backend changes. Upgrade its agent.
  - alert: SluiceStateNotKept
    expr: label_replace(max by (name) (sluice_problem{kind="XdpNode", reason="StateNotKept"}), "node", "$1", "name", "(.*)")
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: 'Node {{ $labels.node }} cannot write its policies to disk'
      runbook_url: docs/operations/alerts.md#sluicestatenotkept
      description: >-
        The node enforces its policies and takes changes, but a reboot would lose them. "kubectl sluice status" shows the cause.
  - alert: SluiceNodesNotReached
    expr: label_replace(max by (name) (sluice_problem{kind="XdpNode", reason="Unreachable"}), "node", "$1", "name", "(.*)")
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: 'Node {{ $labels.node }} has no connected agent'
      runbook_url: docs/operations/alerts.md#sluicenodesnotreached
      description: >-
        The node receives no updates, and the operator cannot tell what it enforces. Check the node and its agent pod.
  - alert: SluiceNodesWithoutAgent
    expr: label_replace(max by (name) (sluice_problem{kind="XdpNode", reason="NoAgent"}), "node", "$1", "name", "(.*)")
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: 'Node {{ $labels.node }} has never run an agent'
      runbook_url: docs/operations/alerts.md#sluicenodeswithoutagent
      description: >-
        No policy is enforced on this node. Check its agent pod. If it should not run an agent, exclude it with the Helm value
        agent.nodeSelector. If agent.tolerations or agent.affinity excludes it, silence this alert.
  - alert: SluiceServiceNotReady
    expr: max by (kind, namespace, name, reason) (sluice_problem{kind=~"Service|XdpLoadBalancer", state="failed"})
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: '{{ $labels.kind }} {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.name }} is not Ready ({{ $labels.reason }})'
      runbook_url: docs/operations/alerts.md#sluiceservicenotready
      description: >-
        Clients may be unable to connect. Run "kubectl sluice status" to see the details.
  - alert: SluiceServiceFiltered
    expr: max by (kind, namespace, name, reason) (sluice_problem{kind="XdpLoadBalancer", reason="ShadowedByFilter"})
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: 'A filter drops the clients of XdpLoadBalancer {{ $labels.namespace }}/{{ $labels.name }}'
      runbook_url: docs/operations/alerts.md#sluiceservicefiltered
      description: >-
        Clients cannot connect to one of its ports. Run "kubectl sluice status" to see the rule.
  - alert: SluiceServiceDegraded
    expr: max by (kind, namespace, name, reason) (sluice_problem{kind="XdpLoadBalancer", reason="NoEgressProgram"})
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: 'A backend of XdpLoadBalancer {{ $labels.namespace }}/{{ $labels.name }} can lose connections'
      runbook_url: docs/operations/alerts.md#sluiceservicedegraded
      description: >-
        It cannot attach its program at tc egress. Run "kubectl sluice status" to see the cause.
  - alert: SluiceObjectNotReady
    expr: >-
      max by (kind, namespace, name, reason) (
      sluice_problem{kind!~"Service|XdpLoadBalancer|XdpNode|ApiServer|Checkpoint", state="failed", reason!="SessionDown"})
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.kind }} {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.name }} is not Ready ({{ $labels.reason }})'
      runbook_url: docs/operations/alerts.md#sluiceobjectnotready
      description: >-
        The object is valid but does not work. With the reason NoNodes, its nodeSelector matches no node, so it has no effect. Run
        "kubectl sluice status" to see the details.
  - alert: SluicePolicyRejected
    expr: label_replace(max by (kind, namespace, name, reason) (sluice_problem{state="rejected"}), "policy", "$1", "name", "(.*)")
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: 'Nodes rejected {{ $labels.kind }} {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.name }} ({{ $labels.reason }})'
      runbook_url: docs/operations/alerts.md#sluicepolicyrejected
      description: >-
        These nodes keep the previous version of the policy, if there is one. Run "kubectl sluice status" to see the details.
  - alert: SluicePolicyNotInForce
    expr: label_replace(max by (kind, namespace, name, reason) (sluice_problem{state="pending"}), "policy", "$1", "name", "(.*)")
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.kind }} {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.name }} has not reached all nodes ({{ $labels.reason }})'
      runbook_url: docs/operations/alerts.md#sluicepolicynotinforce
      description: >-
        Some nodes have not confirmed the policy, or its rollout has stopped. Run "kubectl sluice status" to see the details.
  - alert: SluiceObjectNotInForce
    expr: max by (kind, namespace, name, reason) (sluice_problem{state="invalid"})
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.kind }} {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.name }} could not be applied ({{ $labels.reason }})'
      runbook_url: docs/operations/alerts.md#sluiceobjectnotinforce
      description: >-
        Its last valid version stays active, if there is one. Run "kubectl sluice status" to see the details.
  - alert: SluiceListOutdated
    expr: max by (kind, namespace, name, reason) (sluice_problem{kind=~"XdpAddressSet|Source", reason="LastGood"})
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.kind }} {{ $labels.name }} cannot refresh its addresses'
      runbook_url: docs/operations/alerts.md#sluicelistoutdated
      description: >-
        Nodes keep the last valid version of the list. Run "kubectl sluice status" to see the details.
- name: sluice-agent
  rules:
  - alert: SluiceAgentWithoutOperator
    expr: sluice_agent_operator_connected == 0 unless on () sluice_problem{kind="XdpNode", reason="EpochAhead"}
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The agent at {{ $labels.instance }} cannot connect to the operator
      runbook_url: docs/operations/alerts.md#sluiceagentwithoutoperator
      description: >-
        The node keeps enforcing its last policies but receives no updates. Check the agent's log, and that the node can reach the
        operator on its port, by default 9443.
  - alert: SluicePlanRejected
    expr: sluice_agent_plan_rejected == 1
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: The agent at {{ $labels.instance }} rejected its latest plan
      runbook_url: docs/operations/alerts.md#sluiceplanrejected
      description: The node keeps enforcing its previous plan. Run "kubectl sluice nodes" to see the reason.
  - alert: SluiceMeddledWith
    expr: increase(sluice_agent_drift_total{what!~"interface_.*"}[10m]) > 0
    labels: {severity: warning}
    annotations:
      summary: Another process changed Sluice's programs or maps at {{ $labels.instance }} ({{ $labels.what }})
      runbook_url: docs/operations/alerts.md#sluicemeddledwith
      description: >-
        The agent normally repairs such a change within a second. Check the agent's log and the Events of its XdpNode to see what
        changed, then stop the process that changes it.
  - alert: SluiceProgramAborted
    expr: rate(sluice_xdp_exceptions_total{reason="aborted"}[5m]) > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: An XDP program at {{ $labels.instance }} is aborting and dropping packets
      runbook_url: docs/operations/alerts.md#sluiceprogramaborted
      description: Sluice's program never returns XDP_ABORTED. Run "bpftool net" on the node to find other XDP programs.
  - alert: SluiceFramesNotSent
    expr: >-
      sum by (instance) (rate(sluice_xdp_exceptions_total{reason=~"(tx|redirect|transmit|forward).*"}[5m])) > 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: XDP fails to transmit {{ $value }} frames per second at {{ $labels.instance }}
      runbook_url: docs/operations/alerts.md#sluiceframesnotsent
      description: >-
        The NIC driver cannot transmit load-balanced packets. Look up the reason label of sluice_xdp_exceptions_total in
        docs/reference/metrics.md.
  - alert: SluiceNoBackend
    expr: rate(sluice_agent_data_plane_total{stat="no_backend"}[5m]) > 0
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: Packets for a virtual IP have no backend at {{ $labels.instance }}
      runbook_url: docs/operations/alerts.md#sluicenobackend
      description: >-
        All backends of a port are unhealthy or were removed. Run "kubectl get xdploadbalancers --all-namespaces" to find the load
        balancer, then check its backends.
  - alert: SluiceBackendsUnhealthy
    # A node that is down fails the checks of all other nodes, and has its own alert.
    expr: >-
      sluice_agent_backends_healthy < sluice_agent_backends_checked / 2
      unless on () (sluice_problem{kind="XdpNode", reason="Unreachable"}
      unless on () sluice_problem{reason="ChecksFailing", state!="secondary"})
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: More than half of the backends fail the health checks from {{ $labels.instance }}
      runbook_url: docs/operations/alerts.md#sluicebackendsunhealthy
      description: The backends are down, or this node cannot reach them. Check the backends and the routes from the node.
  - alert: SluiceFailsafeLimited
    expr: rate(sluice_agent_data_plane_total{stat="failsafe_limited"}[5m]) > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A source exceeds the failsafe rate limit at {{ $labels.instance }}
      runbook_url: docs/operations/alerts.md#sluicefailsafelimited
      description: >-
        The filter rules apply to packets above the limit and may drop them. If the traffic is legitimate, raise the Helm value
        fleet.failsafe.packetsPerSecond.
  - alert: SluiceInterfaceErrors
    expr: rate(sluice_agent_nic_rx_fcs_errors_total[15m]) > 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Interface {{ $labels.interface }} at {{ $labels.instance }} receives corrupt frames
      runbook_url: docs/operations/alerts.md#sluiceinterfaceerrors
      description: Frames arrive with checksum (FCS) errors. Check the cable, the transceiver and the NIC.
  - alert: SluiceBgpSessionDown
    expr: sluice_agent_bgp_session_up == 0
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: The BGP session with {{ $labels.peer }} is down at {{ $labels.instance }}
      runbook_url: docs/operations/alerts.md#sluicebgpsessiondown
      description: The router sends no traffic for VIPs to this node. Run "kubectl sluice status" to see the likely cause.
- name: sluice-protection
  rules:
  - alert: SluiceFloodMitigated
    expr: >-
      max by (protection, target) (sluice_attack_peak_packets_per_second{phase="Enforced"})
      or on (protection) sum by (protection) (sluice_mitigations{phase="Enforced"}) > 0
    labels: {severity: info}
    annotations:
      summary: >-
        XdpProtection {{ $labels.protection }} {{ if $labels.target }}drops an attack on {{ $labels.target }},
        with a peak of {{ $value | humanize }} packets/s{{ else }}limits traffic that exceeds a capacity{{ end }}
      runbook_url: docs/operations/alerts.md#sluicefloodmitigated
      description: >-
        Nodes drop a flood, and each mitigation ends by itself after its flood does. Run "kubectl sluice mitigations" to list them. If
        one drops legitimate traffic, annotate its XdpMitigation with sluice.dev/approval=rejected.
  - alert: SluiceFloodAnnounced
    expr: sum by (protection) (sluice_mitigations{phase="Announced"}) > 0
    labels: {severity: warning}
    annotations:
      summary: XdpProtection {{ $labels.protection }} asks routers to drop {{ $value }} floods
      runbook_url: docs/operations/alerts.md#sluicefloodannounced
      description: >-
        An address with a blackhole route is unreachable. Run "kubectl sluice mitigations" to list the announcements, and reject one
        to withdraw it.
  - alert: SluiceMitigationAwaitingApproval
    expr: >-
      max by (protection, target) (sluice_attack_peak_packets_per_second{phase="AwaitingApproval"})
      or on (protection) sum by (protection) (sluice_mitigations{phase="AwaitingApproval"}) > 0
    labels: {severity: critical}
    annotations:
      summary: >-
        XdpProtection {{ $labels.protection }} awaits approval to drop an attack{{ if $labels.target }} on {{ $labels.target }},
        with a peak of {{ $value | humanize }} packets/s{{ end }}
      runbook_url: docs/operations/alerts.md#sluicemitigationawaitingapproval
      description: >-
        The flood passes until you approve. Run "kubectl sluice mitigations" to find the mitigation and review its rules, then annotate
        its XdpMitigation with sluice.dev/approval=approved or sluice.dev/approval=rejected.
  - alert: SluiceFloodUnmitigated
    expr: >-
      max by (protection, target) (sluice_attack_peak_packets_per_second{phase="Unmitigated"})
      or on (protection) sum by (protection) (sluice_mitigations{phase="Unmitigated"}) > 0
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: >-
        XdpProtection {{ $labels.protection }} has no safe rule for an attack{{ if $labels.target }} on {{ $labels.target }},
        with a peak of {{ $value | humanize }} packets/s{{ end }}
      runbook_url: docs/operations/alerts.md#sluicefloodunmitigated
      description: >-
        The traffic passes. It may look like ordinary clients, or the protection may have reached spec.maxMitigations. Run
        "kubectl describe xdpmitigations" to see the reason. If it is an attack, write an XdpFilter or a rate limit for it.
  - alert: SluiceSamplesLost
    expr: >-
      sum(rate(sluice_flow_samples_total{result=~"lost|rejected"}[5m])) / sum(rate(sluice_flow_samples_total[5m])) > 0.1
      or sum(rate(sluice_sflow_discarded_total{reason="overload"}[5m])) > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Flow samples do not reach Sluice's flood detector
      runbook_url: docs/operations/alerts.md#sluicesampleslost
      description: >-
        The detector underestimates traffic and may miss a flood. Check the CPU use of the agents and the operator, or lower the limits
        in the Helm value fleet.sampling. If samples are rejected, check the sampling rate of the switches that send sFlow.
  - alert: SluiceWebhookFailing
    expr: sum(increase(sluice_webhook_messages_total{result="failed"}[15m])) > 0
    labels: {severity: warning}
    annotations:
      summary: Sluice could not notify a webhook of a mitigation
      runbook_url: docs/operations/alerts.md#sluicewebhookfailing
      description: >-
        Mitigations still work, but the message is lost. Search the leader's log for "was not notified" to see the reason. A webhook at
        a private address must be listed in the Helm value fleet.feedTargets.
