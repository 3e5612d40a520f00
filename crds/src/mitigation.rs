//! The XdpMitigation kind.

mod sources;

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::condition::conditions_schema;
use crate::{Condition, DroppedSummary, Match, NodeSummary, UpstreamStatus};
pub use sources::{FloodSources, SourceShare};

/// Stands in the status for an expression that does not exist. tcpdump rejects this text, whereas an empty one selects every packet.
pub const NO_TCPDUMP_EXPRESSION: &str = "none, because tcpdump cannot express this match";

/// The annotation that approves or rejects a mitigation. Its values are `approved` and `rejected`.
pub const APPROVAL_ANNOTATION: &str = "sluice.dev/approval";

/// An XdpMitigation describes one flood and the rules against it. The operator writes it.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[kube(
    group = "sluice.dev",
    version = "v1alpha1",
    kind = "XdpMitigation",
    plural = "xdpmitigations",
    shortname = "xm",
    category = "sluice",
    status = "XdpMitigationStatus",
    derive = "PartialEq",
    doc = "An XdpMitigation describes one flood and the rules against it. The operator writes it. To decide it, set the \
        annotation sluice.dev/approval to approved or rejected.",
    printcolumn(name = "Target", type_ = "string", json_path = ".status.target"),
    printcolumn(name = "Ports", type_ = "string", json_path = ".status.ports"),
    printcolumn(name = "Vector", type_ = "string", json_path = ".status.vector"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Attack", type_ = "string", json_path = ".status.attack.state"),
    printcolumn(name = "Nodes", type_ = "string", json_path = ".status.nodes.summary"),
    printcolumn(name = "Peak-pps", type_ = "integer", json_path = ".status.peak.packetsPerSecond"),
    printcolumn(name = "Dropped", type_ = "integer", json_path = ".status.dropped.packets"),
    printcolumn(
        name = "Peak-bps",
        type_ = "integer",
        json_path = ".status.peak.bitsPerSecond",
        priority = "1"
    ),
    printcolumn(name = "Protection", type_ = "string", json_path = ".status.protection", priority = "1"),
    printcolumn(name = "Started", type_ = "date", json_path = ".status.startedAt"),
    printcolumn(name = "Ended", type_ = "date", json_path = ".status.endedAt")
)]
#[serde(rename_all = "camelCase")]
pub struct XdpMitigationSpec {}

/// A copy of the operator's own record. The mitigation continues while this copy cannot be written.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct XdpMitigationStatus {
    /// The name of the XdpProtection that detected the flood.
    #[schemars(length(max = 253))]
    pub protection: String,
    /// The attacked host or prefix. The rules apply only to it.
    #[schemars(length(max = 64))]
    pub target: String,
    /// The Service or load balancer at the target, such as Service default/web.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub service: Option<String>,
    /// The attacked ports, such as TCP 443, separated by commas. Absent if no port stands out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub ports: Option<String>,
    /// The filter's rule or the closed port that drops the flood, so that it needs no rules of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub dropped_by: Option<String>,
    /// The kinds of flood, such as ntp-amplification; unknown if there is no pattern; flowspec or blackhole for a request to routers.
    #[schemars(length(max = 1024))]
    pub vector: String,
    /// Enforced: the nodes drop the flood. AwaitingApproval: they count it. Observed: the protection's mode is Observe.
    /// Unmitigated: no rule stops the flood; see the message. Rejected: someone rejected the rules. Expired: the flood is over.
    /// Announced: the nodes ask routers to drop it. Doubtful: the traffic may be real clients, so it passes.
    pub phase: MitigationPhase,
    /// Why a part of the flood is not dropped, or why the rules were lifted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 4096))]
    pub message: Option<String>,
    /// Set while only this node's samples show the flood. No other node has the rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub only_node: Option<String>,
    /// Up to 16 nodes that have armed the rule from their own samples. The operator then only records it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(max = 253)))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub armed_by: Vec<String>,
    /// The limit that each node applies to new flows. In the phase Doubtful, an approval enforces it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<crate::Capacity>,
    /// The requests per second to which each node limits the service. In the phase Doubtful, an approval enforces it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_limit: Option<u32>,
    /// An estimate of the rate per second that the limit leaves to each heavy /24 or /48.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fair_share: Option<u32>,
    /// The sources that ask for more than that share on one node, the heaviest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub heaviest_sources: Vec<HeavySource>,
    /// The mitigation has ended because the node wanted the traffic that its rules matched.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lifted: bool,
    /// When the flood was detected (RFC 3339).
    #[schemars(length(max = 64))]
    pub started_at: String,
    /// When the mitigation ended (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub ended_at: Option<String>,
    /// The highest rate, estimated from samples.
    pub peak: TrafficRate,
    /// The attack to which the flood belongs. It is absent if the traffic may be clients, as it may above a capacity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attack: Option<AttackStatus>,
    /// The target's rate before the flood.
    pub usual: TrafficRate,
    /// The sources of the flood.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sources: Option<FloodSources>,
    /// The patterns of the flood.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub rules: Vec<MitigationRule>,
    /// Set if this mitigation asks routers to drop a flood.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upstream: Option<UpstreamStatus>,
    /// Why a flood above a threshold of spec.upstream is not announced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 4096))]
    pub not_announced: Option<String>,
    /// Packets that the rules dropped on all nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dropped: Option<DroppedSummary>,
    /// An estimate of the packets that the rules would have dropped in the phases Observed and AwaitingApproval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub would_drop: Option<u64>,
    /// The nodes that have loaded the rules. It is absent while no node should have them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<NodeSummary>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "conditions_schema")]
    pub conditions: Vec<Condition>,
}

impl XdpMitigationStatus {
    /// Whether it limits new flows or requests, or proposes to.
    pub fn has_limit(&self) -> bool {
        self.limit.is_some() || self.request_limit.is_some()
    }
}

#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct HeavySource {
    /// A /24 or a /48, or the one source that sends most of its traffic.
    #[schemars(length(max = 64))]
    pub prefix: String,
    /// The new flows or requests per second that it sends, estimated from samples.
    pub per_second: u32,
}

#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct AttackStatus {
    /// The same in all mitigations of the attack.
    #[schemars(length(max = 63))]
    pub id: String,
    /// The widest target of its mitigations.
    #[schemars(length(max = 64))]
    pub target: String,
    /// When its first packets arrived (RFC 3339).
    #[schemars(length(max = 64))]
    pub started_at: String,
    /// When its last packets arrived (RFC 3339). It is removed if the flood returns within the hold-down time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub ended_at: Option<String>,
    /// The highest rate of all its vectors on all nodes together.
    pub peak: TrafficRate,
    /// Stopped, PartlyStopped, Passing or Over, by the measured rates. Absent during the first two seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<AttackState>,
    /// The Service or load balancer at the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub service: Option<String>,
    /// The kinds of flood, such as syn-flood, separated by commas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub kinds: Option<String>,
    /// The attacked ports, such as TCP 443, separated by commas. Absent if no port stands out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub ports: Option<String>,
    /// The rate that has reached the nodes in the last three seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arriving: Option<TrafficRate>,
    /// The part of that rate that nothing has dropped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub passing: Option<TrafficRate>,
    /// Advice on the part of the flood that passes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 8192))]
    pub advice: Option<String>,
    /// All of the above in one sentence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16384))]
    pub summary: Option<String>,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[schemars(inline)]
pub enum AttackState {
    Stopped,
    PartlyStopped,
    Passing,
    Over,
}

impl AttackState {
    /// Returns the value of the API's field.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

#[derive(
    JsonSchema,
    Serialize,
    Deserialize,
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    strum::Display,
)]
#[schemars(inline)]
pub enum MitigationPhase {
    AwaitingApproval,
    Enforced,
    Observed,
    #[default]
    Unmitigated,
    Rejected,
    Expired,
    Announced,
    Doubtful,
}

#[derive(KubeSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct TrafficRate {
    /// Packets per second, summed over all nodes.
    pub packets_per_second: u64,
    /// Bits per second, from the Ethernet header on.
    pub bits_per_second: u64,
}

/// One pattern, and the evidence that it is safe to drop. Shares are between 0 and 1.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct MitigationRule {
    /// The name of the rule's counters.
    #[schemars(length(max = 63))]
    pub name: String,
    /// The pattern in the syntax of an XdpFilter.
    #[serde(rename = "match")]
    pub matches: Match,
    /// The pattern as a tcpdump expression. It ignores neverDrop.
    #[schemars(length(max = 16384))]
    pub tcpdump: String,
    /// The share of the attack samples that match.
    #[schemars(schema_with = "share_schema")]
    pub attack_share: f64,
    /// The number of baseline samples that the pattern was tested against.
    pub baseline_samples: u64,
    /// How many of those matched.
    pub baseline_matches: u64,
    /// The upper bound, at 95% confidence, of the share of ordinary packets that match.
    #[schemars(schema_with = "share_schema")]
    pub benign_bound: f64,
    /// Each field of the pattern on its own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    #[schemars(length(max = 64))]
    pub fields: Vec<FieldShare>,
    /// The reactions of the nodes to the attack samples that match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reactions: Option<NodeReactions>,
}

/// Numbers of samples. Packets of flows that a node has opened or keeps sending on are never among them.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeReactions {
    /// The node answered once, and nothing followed.
    pub answered: u64,
    /// The node sent nothing.
    pub unanswered: u64,
    /// The node sent a RST or an ICMP error.
    pub rejected: u64,
    /// The sample came from a switch, a load balancer, or a node that had just connected or records no flows.
    pub unknown: u64,
}

#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct FieldShare {
    /// The field's name.
    #[schemars(length(max = 64))]
    pub field: String,
    /// The value or range that the pattern requires.
    #[schemars(length(max = 4096))]
    pub value: String,
    /// The share of the attack samples that have it.
    #[schemars(schema_with = "share_schema")]
    pub attack_share: f64,
    /// The share of the baseline samples that have it.
    #[schemars(schema_with = "share_schema")]
    pub baseline_share: f64,
}

/// Omits the format `double`, about which some API servers warn.
fn share_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({"type": "number"})
}
