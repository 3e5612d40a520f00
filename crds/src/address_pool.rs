//! The XdpAddressPool kind.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::condition::conditions_schema;
use crate::selector::{namespace_selectors_schema, pool_nodes_schema, service_selectors_schema};
use crate::{Condition, InterfaceSelector, LabelSelector, MAX_PEER_NAMES};

/// Upper limit of `addresses` and of `namespaces`.
pub const MAX_POOL_ENTRIES: usize = 256;
pub const MAX_SHARING_GROUPS: usize = 64;

/// An XdpAddressPool has the addresses that Services and XdpLoadBalancers may use.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[kube(
    group = "sluice.dev",
    version = "v1alpha1",
    kind = "XdpAddressPool",
    plural = "xdpaddresspools",
    shortname = "xpool",
    category = "sluice",
    status = "XdpAddressPoolStatus",
    derive = "PartialEq",
    doc = "An XdpAddressPool has the addresses that Services and XdpLoadBalancers may use.",
    printcolumn(name = "Addresses", type_ = "string", json_path = ".spec.addresses"),
    printcolumn(name = "IPv4-Used", type_ = "integer", json_path = ".status.ipv4.assigned"),
    printcolumn(name = "IPv4-Free", type_ = "integer", json_path = ".status.ipv4.available"),
    printcolumn(name = "IPv6-Used", type_ = "integer", json_path = ".status.ipv6.assigned"),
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
pub struct XdpAddressPoolSpec {
    /// Prefixes, addresses, and ranges such as 192.0.2.10-192.0.2.20. A prefix's network and broadcast addresses are assigned only on request.
    #[schemars(length(min = 1, max = "MAX_POOL_ENTRIES"), inner(length(max = 96)))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub addresses: Vec<String>,
    /// If false, a Service must ask for the pool or for one of its addresses. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_assign: Option<bool>,
    /// Assigns IPv4 addresses that end in .0 or .255 only on request. Default: false.
    #[serde(default, rename = "avoidBuggyIPs", skip_serializing_if = "Option::is_none")]
    pub avoid_buggy_ips: Option<bool>,
    /// Pools with a higher priority are used first. Pools with namespaces or selectors come before all others. Default: 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<i32>,
    /// The namespaces that may use the pool. Default: all, unless namespaceSelectors is set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_POOL_ENTRIES"), inner(length(max = 63)))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub namespaces: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "namespace_selectors_schema")]
    pub namespace_selectors: Vec<LabelSelector>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "service_selectors_schema")]
    pub service_selectors: Vec<LabelSelector>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "pool_nodes_schema")]
    pub node_selector: Option<LabelSelector>,
    /// The interfaces that receive the traffic of the pool's Services, and answer ARP and NDP. Default: the Helm value services.interfaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interfaces: Option<InterfaceSelector>,
    /// The routers that get routes to the pool's addresses. Default: every XdpBgpPeer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bgp: Option<PoolBgp>,
    /// Whether nodes answer ARP and NDP for the pool's addresses. Default: for those in a subnet of the interfaces, and for
    /// those that are in no selected node's subnet and have no BGP peer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layer2: Option<PoolLayer2>,
    /// The handling of a Service without serving pods. Refuse keeps announcing its address and refuses connections. Withdraw stops
    /// announcing it, so that another site can take over. Default: Refuse.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub without_endpoints: Option<WithoutEndpoints>,
    /// Groups of namespaces that may share an address. Default: only load balancers of one namespace share an address.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_SHARING_GROUPS"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub sharing: Vec<SharingGroup>,
    /// The entry of the fleet configuration's addressWebhooks that asks a provider to move each address to a node. It changes the
    /// default of layer2 to off, and that of the Services' forwarding mode to None.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub webhook: Option<String>,
}

#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct SharingGroup {
    /// Each of these namespaces may use the free ports of the others' addresses.
    #[schemars(length(min = 2, max = "MAX_POOL_ENTRIES"), inner(length(max = 63)))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub namespaces: Vec<String>,
}

#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct PoolLayer2 {
    /// If true, nodes also answer for addresses outside the interfaces' subnets. If false, they never answer.
    pub enabled: bool,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
#[schemars(inline)]
pub enum WithoutEndpoints {
    Refuse,
    Withdraw,
}

#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct PoolBgp {
    /// Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// Names of XdpBgpPeers. Default: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_PEER_NAMES"), inner(length(max = 63)))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub peers: Vec<String>,
}

/// The usage of the pool.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct XdpAddressPoolStatus {
    /// The metadata.generation that this status describes; -1 until an operator has seen the object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "conditions_schema")]
    pub conditions: Vec<Condition>,
    /// The usage of its IPv4 addresses, if it has any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv4: Option<PoolUsage>,
    /// The usage of its IPv6 addresses, if it has any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<PoolUsage>,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PoolUsage {
    /// The addresses that Services and XdpLoadBalancers use.
    pub assigned: u32,
    /// The addresses that Sluice can still assign, counted up to one billion.
    pub available: u32,
}
