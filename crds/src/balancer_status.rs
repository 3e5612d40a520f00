use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::condition::conditions_schema;
use crate::{Condition, InterfaceSummary, MAX_ADDRESSES, MAX_PORTS, NodeSummary};

/// The most backends that a status lists. All 4,096 with their messages would exceed etcd's limit for an object.
pub const MAX_STATUS_BACKENDS: usize = 256;

/// The observed state of the load balancer.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct XdpLoadBalancerStatus {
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
    /// Healthy and total backends, such as `3/4`. No backend counts as healthy if no node runs the load balancer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub healthy: Option<String>,
    /// Progress of this generation on the selected nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<NodeSummary>,
    /// The number of selected interfaces, and of those that enforce this generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interfaces: Option<InterfaceSummary>,
    /// The node that answers ARP or NDP for each VIP, or to which the pool's webhook has moved it. Other VIPs have no entry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_ADDRESSES"))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["address".into()]))]
    pub announcements: Vec<AnnouncementStatus>,
    /// Backends per port.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_PORTS"))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub ports: Vec<PortStatus>,
    /// The health of each backend, combined from all nodes' checks. The list has at most 256 entries, and omits healthy
    /// backends first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_STATUS_BACKENDS"))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["address".into()]))]
    pub backends: Vec<BackendStatus>,
    /// Packets on all nodes that were too large for the tunnel. Their senders got an ICMP error with the tunnel's MTU, so a few per
    /// client are normal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oversize_packets: Option<u64>,
}

/// A VIP and the node that announces it.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct AnnouncementStatus {
    /// One of the load balancer's addresses.
    #[schemars(length(max = 39))]
    pub address: String,
    /// The name of the node that answers for the address.
    #[schemars(length(max = 253))]
    pub node: String,
}

/// The backends of one port.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct PortStatus {
    /// The port's name in spec.
    #[schemars(length(max = 63))]
    pub name: String,
    /// Backends that pass their check.
    pub healthy: u32,
    /// All backends of the load balancer.
    pub total: u32,
}

/// The health of a backend.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct BackendStatus {
    /// The backend's address. For a Service, the address of a node.
    #[schemars(length(max = 39))]
    pub address: String,
    /// Healthy or Unhealthy. Unknown without a check, before the first one, or if no node runs the load balancer.
    pub health: BackendHealth,
    /// Why the backend is not healthy, or how many connections it still has while it drains.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub message: Option<String>,
}

/// The result of a backend's health checks.
#[derive(
    JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash,
)]
#[schemars(inline)]
pub enum BackendHealth {
    Healthy,
    Unhealthy,
    #[default]
    Unknown,
}
