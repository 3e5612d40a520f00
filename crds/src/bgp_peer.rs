//! The XdpBgpPeer kind.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::condition::conditions_schema;
use crate::selector::node_selector_schema;
use crate::{Cidr, Condition, Duration, LabelSelector, MAX_ENTRIES, NodeSummary, RouterAddress};

/// Upper limit of `communities`, which keeps room for routes in each UPDATE message.
pub const MAX_COMMUNITIES: usize = 32;
/// Upper limit of the peers that another object names.
pub const MAX_PEER_NAMES: usize = 16;
/// The number of sessions that a status lists.
pub const MAX_STATUS_SESSIONS: usize = 100;

/// An XdpBgpPeer is a router to which the selected nodes announce the VIPs that they can serve.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[kube(
    group = "sluice.dev",
    version = "v1alpha1",
    kind = "XdpBgpPeer",
    plural = "xdpbgppeers",
    shortname = "xbgp",
    category = "sluice",
    status = "XdpBgpPeerStatus",
    derive = "PartialEq",
    doc = "An XdpBgpPeer is a router to which the selected nodes announce the VIPs that they can serve.",
    printcolumn(name = "Address", type_ = "string", json_path = ".spec.address"),
    printcolumn(name = "ASN", type_ = "integer", json_path = ".spec.asn"),
    printcolumn(name = "Sessions", type_ = "string", json_path = ".status.nodes.summary"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason"
    ),
    printcolumn(name = "Generation", type_ = "integer", json_path = ".metadata.generation"),
    printcolumn(name = "Observed", type_ = "integer", json_path = ".status.observedGeneration"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("self.metadata.name.size() <= 63")
        .message("the name is longer than 63 characters, the limit for counters and metrics: shorten it")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.localPreference) || self.asn == self.localAsn")
    .message("localPreference is sent only within one AS: remove it, and set a community instead"))]
pub struct XdpBgpPeerSpec {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "node_selector_schema")]
    pub node_selector: Option<LabelSelector>,
    /// The router's address. An IPv4 address may be link-local.
    pub address: RouterAddress,
    /// The router's TCP port. Default: 179.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: Option<u16>,
    /// The address from which a node connects, which is also its next hop. A prefix makes each node use its own address in it.
    /// Default: the source address of the node's route to the router.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_address: Option<Cidr>,
    /// The router's AS number.
    #[schemars(with = "i64", range(min = 1, max = 4_294_967_294_u32))]
    pub asn: u32,
    /// The nodes' AS number. The session is iBGP if it equals asn.
    #[schemars(with = "i64", range(min = 1, max = 4_294_967_294_u32))]
    pub local_asn: u32,
    /// The TCP MD5 password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_secret: Option<PasswordSecret>,
    /// Set it if the router is not on the nodes' link. Default: false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub multihop: Option<bool>,
    /// The router withdraws a node that is silent for this long, from 3s to 1h. Default: 9s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold_time: Option<Duration>,
    /// Makes the router keep a node's routes while its agent restarts. It is on by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub graceful_restart: Option<GracefulRestart>,
    /// Turns on BFD, with which the router detects a failed node within a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bfd: Option<Bfd>,
    /// The kinds of routes that the router may get. FlowSpec and Blackhole also need the upstream field of an XdpProtection or XdpFilter. Default: VIPs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 3))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub announce: Option<Vec<RouteKind>>,
    /// Only the VIPs in these prefixes are announced. Default: all VIPs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub cidrs: Vec<Cidr>,
    /// The communities of each route, such as "64512:100", the large community "64512:1:100", no-export or no-advertise.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_COMMUNITIES"), inner(length(max = 32)))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub communities: Vec<String>,
    /// The local preference of each route in an iBGP session. Default: 100.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<i64>", range(min = 1, max = 4_294_967_295_u32))]
    pub local_preference: Option<u32>,
    /// Settings for the FlowSpec rules that the router gets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flow_spec: Option<PeerFlowSpec>,
}

#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct PeerFlowSpec {
    /// The most FlowSpec routes of all filters and mitigations together. Write the router's limit, beyond which it would end the
    /// session and lose the VIPs. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<i64>", range(min = 1, max = 4_294_967_295_u32))]
    pub max_routes: Option<u32>,
    /// The rules' communities. Write an empty list to let the rules pass a border that the VIPs must not. Default: spec.communities.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = "MAX_COMMUNITIES"), inner(length(max = 32)))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub communities: Option<Vec<String>>,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
#[schemars(inline)]
pub enum RouteKind {
    VIPs,
    FlowSpec,
    Blackhole,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct PasswordSecret {
    /// A key of the Secret sluice-bgp in Sluice's namespace. Without Kubernetes, a file in the agent's --bgp-passwords directory.
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct GracefulRestart {
    /// Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// How long the router keeps the routes, from 1s to 1h. Default: 30s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Duration>,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct Bfd {
    /// The interval between BFD packets. Default: 300ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval: Option<Duration>,
    /// The number of missing packets that end the session. Default: 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 2, max = 255))]
    pub multiplier: Option<u8>,
}

/// The state of the nodes' sessions with the router.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct XdpBgpPeerStatus {
    /// The metadata.generation that this status describes; -1 until an operator has seen the object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "conditions_schema")]
    pub conditions: Vec<Condition>,
    /// The selected nodes, and how many of them have a working session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<NodeSummary>,
    /// The sessions of up to 100 nodes, those that are down first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_STATUS_SESSIONS"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub sessions: Vec<BgpSessionStatus>,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct BgpSessionStatus {
    /// The node's name.
    #[schemars(length(max = 253))]
    pub node: String,
    /// Whether the session is up.
    pub established: bool,
    /// The VIPs that the node has sent. The router's import policy may still reject them.
    pub announced: u32,
    /// The VIPs that the node cannot send, because the router or the node's interface lacks their IP family.
    pub unannounced: u32,
}
