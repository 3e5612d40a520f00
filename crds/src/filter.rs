use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::condition::conditions_schema;
use crate::selector::node_selector_schema;
use crate::{
    Condition, FilterRule, FilterUpstream, InterfaceSelector, InterfaceSummary, LabelSelector,
    MAX_STEERING_RULES, Mode, NodeSummary, PointInTime, Rollout, RolloutStatus, SteeringRule,
};

/// The maximum number of rules that a filter may have.
pub const MAX_RULES: usize = 1000;

/// The maximum number of warnings in a status.
pub const MAX_WARNINGS: usize = 16;

/// An XdpFilter is an ordered list of packet filtering rules. By default it runs in the NIC driver of the selected interfaces,
/// before the node's network stack.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[kube(
    group = "sluice.dev",
    version = "v1alpha1",
    kind = "XdpFilter",
    plural = "xdpfilters",
    shortname = "xf",
    category = "sluice",
    status = "XdpFilterStatus",
    derive = "PartialEq",
    doc = "An XdpFilter is an ordered list of packet filtering rules. By default it runs in the NIC driver of the \
         selected interfaces, before the node's network stack.",
    printcolumn(name = "Mode", type_ = "string", json_path = ".spec.mode"),
    printcolumn(name = "Rules", type_ = "integer", json_path = ".status.rules"),
    printcolumn(name = "Nodes", type_ = "string", json_path = ".status.nodes.summary"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason"
    ),
    printcolumn(name = "Generation", type_ = "integer", json_path = ".metadata.generation"),
    printcolumn(name = "Observed", type_ = "integer", json_path = ".status.observedGeneration"),
    printcolumn(name = "Hash", type_ = "string", json_path = ".status.hash", priority = "1"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("self.metadata.name.size() <= 63")
        .message("the name is longer than 63 characters, the limit for counters and metrics: shorten it")
)]
#[serde(rename_all = "camelCase")]
pub struct XdpFilterSpec {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "node_selector_schema")]
    pub node_selector: Option<LabelSelector>,
    /// The interfaces of a selected node that the filter is attached to. Default: every outward interface, such as a NIC, a bond
    /// or a VPN device, including those that appear later. The devices of pods and containers are not outward.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interfaces: Option<InterfaceSelector>,
    /// How the program is attached.
    #[serde(default)]
    pub attach: Attach,
    /// Filters on one interface run in order of descending priority. Among equals, those that only drop run first, and
    /// allow-lists last. The name decides the rest. Default: 0.
    #[serde(default)]
    #[schemars(range(min = -32768, max = 32767))]
    pub priority: i32,
    /// Enforce applies the verdicts. Audit only counts the packets that would be dropped. Default: Enforce.
    #[serde(default)]
    pub mode: Mode,
    /// The action for a packet that no rule decided. Next: continue with the next filter, then the load balancer and the
    /// network stack. Pass: skip the remaining filters. Drop: drop everything except failsafe traffic, such as ARP, neighbour
    /// discovery and the node's control connections. Reject: like Drop, but answer TCP with a reset and other protocols with
    /// an ICMP error. Default: Next.
    #[serde(default)]
    pub default_action: DefaultAction,
    /// The treatment of a packet with an invalid or truncated header that no rule decided. Rules first match its intact layers.
    /// Pass: the packet gets the default action. Drop: drop it. Default: Pass.
    #[serde(default)]
    pub malformed: MalformedAction,
    /// Passes replies before any rule. `_established` counts those that it spares. A reply belongs to a flow on which the node, a pod
    /// or a container has sent, or is an ICMP error about such a flow. With hook TcEgress, it belongs to a flow on which the
    /// node has received. An initial SYN is never a reply. Default: true if the default action drops.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_established: Option<bool>,
    /// Passes the cluster's own traffic before any rule of this filter: packets from its nodes, its pod ranges and the
    /// API server, or with hook TcEgress packets to them. The operator keeps these addresses current, and adds the
    /// fleet's clusterNetworks. The counter `_cluster` counts the packets. Default: true in Kubernetes if the default
    /// action drops and skipCluster is false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_cluster: Option<bool>,
    /// Like allowCluster, but the cluster's traffic only skips this filter, and still meets the later ones. It has no effect
    /// beside allowCluster. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_cluster: bool,
    /// The rules in evaluation order. The first match decides.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_RULES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    #[x_kube(validation = Rule::new("self.transformMapEntry(i, r, {r.name: i}).size() == self.size()")
        .message("rule names must be unique: rename one of the two"))]
    #[serde(deserialize_with = "crate::empty_fields::deserialize_rules")]
    pub rules: Vec<FilterRule>,
    /// Experimental. Rules by which the NIC chooses a receive queue, before any filter runs. A node whose driver refuses one
    /// rejects the filter with the driver's reason. They are not programmed in Audit mode.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_STEERING_RULES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub steering: Vec<SteeringRule>,
    /// When the filter expires (RFC 3339, 2027-01-31T00:00:00Z). Nodes then stop enforcing it, but the object remains. Default:
    /// never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<PointInTime>,
    /// Staged rollout: the waves in which a new generation is applied, and the gates that trigger a rollback. Deletions are
    /// staged too. Default: all nodes at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
    /// Experimental. Also announces the enforced Drop rules to routers. Each needs destinations, and FlowSpec must express it exactly.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upstream: Option<FilterUpstream>,
}

impl XdpFilterSpec {
    /// Whether the filter drops the packets that no rule decides.
    pub fn is_allow_list(&self) -> bool {
        !matches!(self.default_action, DefaultAction::Next | DefaultAction::Pass)
    }

    /// Returns `allowEstablished` or its default.
    pub fn allows_established(&self) -> bool {
        self.allow_established.unwrap_or(self.is_allow_list())
    }
}

/// How a program is attached to an interface.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("self.hook == 'Xdp' || self.mode == 'Auto'")
    .message("mode applies only to hook Xdp: remove mode, or write hook: Xdp"))]
pub struct Attach {
    /// Native runs in the driver; a node without driver support rejects the filter. Generic runs in the network stack, works
    /// with any driver and is slower. Auto falls back from Native to Generic, and reports that in the status. Offload
    /// (experimental) programs plain Drop rules into the NIC as tc flower filters, and attaches no program. Default: Auto.
    #[serde(default)]
    pub mode: AttachMode,
    /// Where the filter runs. Xdp: on ingress, in the driver. TcIngress: on ingress after XDP, with any driver, and slower.
    /// TcEgress: on egress. The tc hooks need tcx (Linux 6.6). Filters at different hooks decide independently. Default: Xdp.
    #[serde(default)]
    pub hook: Hook,
}

/// The kernel hook at which a filter runs.
#[derive(
    JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash,
)]
#[schemars(inline)]
pub enum Hook {
    #[default]
    Xdp,
    TcIngress,
    TcEgress,
}

/// Where in the kernel a program runs.
#[derive(
    JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash,
)]
#[schemars(inline)]
pub enum AttachMode {
    #[default]
    Auto,
    Native,
    Generic,
    Offload,
}

/// What happens to a packet that no rule decided.
#[derive(
    JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash,
)]
#[schemars(inline)]
pub enum DefaultAction {
    #[default]
    Next,
    Pass,
    Drop,
    Reject,
}

/// What happens to a malformed packet that no rule decided.
#[derive(
    JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash,
)]
#[schemars(inline)]
pub enum MalformedAction {
    #[default]
    Pass,
    Drop,
}

/// The observed state of the filter.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct XdpFilterStatus {
    /// The metadata.generation that this status describes; -1 until the operator has seen the object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "conditions_schema")]
    pub conditions: Vec<Condition>,
    /// The hash of the compiled generation, which nodes read back from their kernel.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128))]
    pub hash: Option<String>,
    /// The number of rules in this generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<u32>,
    /// Progress of this generation on the selected nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<NodeSummary>,
    /// The number of selected interfaces, and of those that enforce this generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interfaces: Option<InterfaceSummary>,
    /// Progress of the staged rollout, if the filter has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<RolloutStatus>,
    /// An approximate summary of drops. Metrics and `kubectl sluice get counters` have the exact counters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dropped: Option<DroppedSummary>,
    /// Probable mistakes in this valid generation, such as unreachable rules, an incomplete allow-list, drops that the failsafe
    /// overrides, or a deleted set. `kubectl sluice lint -f` checks a file in the same way. Warnings from nodes come first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_WARNINGS"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub warnings: Vec<FilterWarning>,
}

/// A warning about a probable mistake.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct FilterWarning {
    /// The rule's name. Absent if the warning concerns the whole filter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub rule: Option<String>,
    /// A machine-readable reason: Shadowed, PartlyShadowed, MatchesEverything, NeverMatches, ShadowedByFailsafe, OverlappingRateLimits,
    /// AllowListIncomplete, ClusterTrafficDropped, SetGone, DnsWithoutPort, PatternInNames,
    /// ShadowedByFilter, InterfaceOpen, FamilyOpen, SourceMasqueraded or SetNotLoaded.
    /// CniConflict names a setting of the CNI. Nodes report MarkNotPossible, GenericFallback, TcFallback, GuestsNotCovered, NoEthernet, VlanTagsStripped, NoFlowEvidence,
    /// CoarseFlowMatching, ChallengeUnanswered, SourcesTranslated and DnsTcpUnreachable.
    /// Paused means that a protection drops nothing. More counts omitted warnings.
    #[schemars(length(max = 63))]
    pub reason: String,
    /// The problem and its fix.
    #[schemars(length(max = 1024))]
    pub message: String,
}

/// Packets dropped on all nodes together.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct DroppedSummary {
    /// Packets dropped since the filter was created. In Audit mode, packets that would have been dropped.
    pub packets: u64,
    /// Packets per second over the last interval, rounded.
    pub per_second: u64,
    /// When the counters were read (RFC 3339).
    #[schemars(length(max = 64))]
    pub observed_at: String,
}
