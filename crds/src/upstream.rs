//! The fields that ask routers to drop traffic before it reaches the nodes.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Cidr, Duration, MAX_COMMUNITIES, MAX_ENTRIES, MAX_PEER_NAMES};

/// The most FlowSpec rules of one object.
pub const MAX_FLOW_RULES: usize = 256;
/// Upper limit of `blackhole.maxRoutes`.
pub const MAX_BLACKHOLES: u32 = 32;

#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct FilterUpstream {
    /// Names of XdpBgpPeers that have FlowSpec in their announce field.
    #[schemars(length(min = 1, max = "MAX_PEER_NAMES"), inner(length(max = 63)))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub peers: Vec<String>,
}

#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.flowSpec) || has(self.blackhole)")
    .message("nothing is announced: write flowSpec or blackhole"))]
pub struct Upstream {
    /// Names of XdpBgpPeers. Each gets the kinds of routes in its announce field.
    #[schemars(length(min = 1, max = "MAX_PEER_NAMES"), inner(length(max = 63)))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub peers: Vec<String>,
    /// How long an announcement stays while it hides its flood, from 5s to 1h. It doubles each time that the flood returns, up to
    /// 16 times this value. Default: 10m.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration: Option<Duration>,
    /// Announces the patterns of large floods as FlowSpec rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flow_spec: Option<UpstreamFlowSpec>,
    /// Asks the routers to drop all traffic to an attacked address, including that of its clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blackhole: Option<UpstreamBlackhole>,
}

#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct UpstreamFlowSpec {
    /// The rate of all floods to one target above which rules are announced.
    #[schemars(range(min = 1))]
    pub above_bits_per_second: u64,
    /// The most rules at one time, including those that await approval. Default: 20.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = "MAX_FLOW_RULES"))]
    pub max_rules: Option<u32>,
    /// Whether a rule waits for approval if it could match future clients, as a rule for UDP from many sources does. Default: Approve.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uncertain_rules: Option<UpstreamMode>,
}

#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct UpstreamBlackhole {
    /// The rate that the floods to one address must exceed for 10 seconds.
    #[schemars(range(min = 1))]
    pub above_bits_per_second: u64,
    /// The addresses that may be given up. Those of nodes, pods, the control plane and BGP peers never are.
    #[schemars(length(min = 1, max = "MAX_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub cidrs: Vec<Cidr>,
    /// The route's communities, in place of the peer's. Default: "65535:666" (BLACKHOLE) and no-export, which keeps the
    /// route in the router's AS. To reach a provider beyond that, write only the provider's blackhole community.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_COMMUNITIES"), inner(length(max = 32)))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub communities: Vec<String>,
    /// Approve waits for a person. Auto does so only if the traffic could come from clients. Default: Approve.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<UpstreamMode>,
    /// The most routes at one time, including those that await approval. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = "MAX_BLACKHOLES"))]
    pub max_routes: Option<u32>,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
#[schemars(inline)]
pub enum UpstreamMode {
    Approve,
    Auto,
}

#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct UpstreamStatus {
    /// The XdpMitigation that describes the flood.
    #[schemars(length(max = 253))]
    pub mitigation: String,
    /// The FlowSpec rules, or the blackhole route.
    #[schemars(length(max = "MAX_FLOW_RULES"), inner(length(max = 4096)))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub routes: Vec<String>,
    /// The XdpBgpPeers to which a node has sent them. BGP does not show whether a router applies them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_PEER_NAMES"), inner(length(max = 63)))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub announced_to: Vec<String>,
    /// When they are withdrawn, unless the flood still reaches the nodes (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub until: Option<String>,
}
