//! The XdpProtection kind.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::condition::conditions_schema;
use crate::selector::node_selector_schema;
use crate::{
    Cidr, Condition, Duration, FilterWarning, InterfaceSelector, InterfaceSummary, LabelSelector,
    MAX_ENTRIES, MAX_SET_NAMES, MAX_WARNINGS, NodeSummary, ProtectedService, SetName, Upstream,
};

/// Upper limit of `maxMitigations`. A node has 64 places for protections and their mitigations.
pub const MAX_MITIGATIONS: u32 = 32;
/// Upper limit of `threshold.baselineFactor`.
pub const MAX_BASELINE_FACTOR: u32 = 1000;

/// An XdpProtection samples the traffic of selected interfaces, detects floods and drops them on every selected node.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[kube(
    group = "sluice.dev",
    version = "v1alpha1",
    kind = "XdpProtection",
    plural = "xdpprotections",
    shortname = "xp",
    category = "sluice",
    status = "XdpProtectionStatus",
    derive = "PartialEq",
    doc = "An XdpProtection samples the traffic of selected interfaces, detects floods and drops them on every selected node.",
    printcolumn(name = "Mode", type_ = "string", json_path = ".spec.mode"),
    printcolumn(name = "Nodes", type_ = "string", json_path = ".status.nodes.summary"),
    printcolumn(name = "Mitigations", type_ = "integer", json_path = ".status.activeMitigations"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason"
    ),
    printcolumn(name = "Generation", type_ = "integer", json_path = ".metadata.generation"),
    printcolumn(name = "Observed", type_ = "integer", json_path = ".status.observedGeneration"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Paused", type_ = "string", json_path = ".status.warnings[?(@.reason==\"Paused\")].reason"),
    validation = Rule::new("self.metadata.name.size() <= 63")
        .message("the name is longer than 63 characters, the limit for counters and metrics: shorten it")
)]
#[serde(rename_all = "camelCase")]
pub struct XdpProtectionSpec {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "node_selector_schema")]
    pub node_selector: Option<LabelSelector>,
    /// The interfaces that are sampled, and on which mitigations drop packets.
    pub interfaces: InterfaceSelector,
    /// The destinations to protect. Default: every destination that is seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub targets: Option<Targets>,
    /// Auto drops a flood as soon as it has a safe pattern. Approve only counts the matches until someone approves the
    /// mitigation. Observe only samples and reports. Default: Auto.
    #[serde(default)]
    pub mode: ProtectionMode,
    /// When traffic to a host or prefix counts as a flood.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub threshold: Option<Threshold>,
    /// Source addresses that no mitigation on a node drops. XdpFilters and a router's rules still apply to them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub never_drop: Option<NeverDrop>,
    /// A mitigation ends this long after its flood, from 1s to 1h. Default: 60s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new("!self.matches('^([0-9]{1,5}(ms|s|m|h)){1,3}$') || duration(self) >= duration('1s')")
        .message("holdDown is too short: write 1s or more"))]
    pub hold_down: Option<Duration>,
    /// The maximum number of mitigations at one time. Default: 16.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = "MAX_MITIGATIONS"))]
    pub max_mitigations: Option<u32>,
    /// The mitigations that need no pattern. In the mode Auto, nodes arm them without the operator. All are on
    /// by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub defences: Option<Defences>,
    /// The capacities of services. In the mode Auto, each node limits the new flows and requests above them, also without the
    /// operator.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub services: Vec<ProtectedService>,
    /// Experimental. Asks routers to drop floods that would fill the uplink.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upstream: Option<Upstream>,
}

#[derive(KubeSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Defences {
    /// During a SYN flood, sources must prove that they are not forged. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub syn_challenge: Option<bool>,
    /// During an ACK, RST or SYN-ACK flood, segments of unknown connections are dropped. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub out_of_state_tcp: Option<bool>,
    /// During a UDP flood, answers that nobody asked for are dropped, and new clients of an attacked port must retry. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unrequested_udp: Option<bool>,
    /// Sources that send most of the junk at a UDP port are banned from it. False also turns fairShare off, and then only surges
    /// above the threshold get a proposed limit. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heavy_sources: Option<bool>,
    /// Whether the limit that Sluice proposes for a service without a capacity needs an approval. The limit is four times the usual
    /// rate, and at least a twentieth of threshold.packetsPerSecond. With Auto, it also limits a real crowd. Default: Approve.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fair_share: Option<crate::UpstreamMode>,
    /// During a flood at UDP ports or of a protocol that nothing on the node receives, the node drops it by itself. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_receiver: Option<bool>,
    /// During a flood of echo requests, the node passes a fiftieth of threshold.packetsPerSecond. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub echo_limit: Option<bool>,
    /// During a flood at UDP port 53, a new source gets a truncated answer until it has asked over TCP. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns_truncation: Option<bool>,
}

#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.cidrs) && self.cidrs.size() > 0")
    .message("no prefix is set: write cidrs, or remove targets to protect every destination"))]
pub struct Targets {
    /// IPv4 and IPv6 prefixes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub cidrs: Vec<Cidr>,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[schemars(inline)]
pub enum ProtectionMode {
    #[default]
    Auto,
    Approve,
    Observe,
}

#[derive(KubeSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Threshold {
    /// The lowest packet rate of a flood, for one target and summed over all nodes. A node arms its own defences at the
    /// same rate. Default: 20000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub packets_per_second: Option<u64>,
    /// The lowest bit rate of a flood. Exceeding either of the two rates is enough. Default: 500000000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub bits_per_second: Option<u64>,
    /// A flood must also exceed the target's usual rate by this factor. It does not apply to the defences that nodes arm
    /// by themselves. Default: 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 2, max = "MAX_BASELINE_FACTOR"))]
    pub baseline_factor: Option<u32>,
}

#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct NeverDrop {
    /// IPv4 and IPv6 prefixes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub cidrs: Vec<Cidr>,
    /// Names of XdpAddressSets. While one of them is missing, the protection drops nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_SET_NAMES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub sets: Vec<SetName>,
}

/// The state of the protection.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct XdpProtectionStatus {
    /// The metadata.generation that this status describes; -1 until an operator has seen the object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "conditions_schema")]
    pub conditions: Vec<Condition>,
    /// The selected nodes, and how many of them sample.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<NodeSummary>,
    /// The selected interfaces, and how many of them are sampled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interfaces: Option<InterfaceSummary>,
    /// The XdpMitigations of this protection that have not ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub active_mitigations: Option<u32>,
    /// Warnings from the nodes, such as a fallback to generic XDP mode.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_WARNINGS"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub warnings: Vec<FilterWarning>,
}
