//! The rates of new flows and of requests that a service can take.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use crate::{Cidr, MAX_FEW_ENTRIES, ServiceProtocol};

/// The highest capacity, for requests too.
pub const MAX_NEW_FLOWS: u32 = 10_000_000;

/// The rates that each address and port can take. Above one of them, earlier clients keep their rate, and the heaviest other sources lose first.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[x_kube(validation = Rule::new("has(self.newFlowsPerSecond) || has(self.requestsPerSecond) || has(self.connectionsPerSource)")
    .message("states no limit: write newFlowsPerSecond, requestsPerSecond or connectionsPerSource"))]
#[x_kube(validation = Rule::new("!has(self.newFlowsPerSecondPerSource) || has(self.newFlowsPerSecond)")
    .message("newFlowsPerSecondPerSource needs a total: add newFlowsPerSecond"))]
#[serde(rename_all = "camelCase")]
pub struct Capacity {
    /// The new flows per second of all sources: TCP connections, and the datagrams of UDP flows that the node does not answer yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = "MAX_NEW_FLOWS"))]
    pub new_flows_per_second: Option<u32>,
    /// The same for one IPv4 address or IPv6 /64, on each node. By default, the busiest sources get what the others leave of the total.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = "MAX_NEW_FLOWS"))]
    pub new_flows_per_second_per_source: Option<u32>,
    /// The requests per second of all sources: the packets with data on open connections and answered UDP flows, except those of uploads and downloads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = "MAX_NEW_FLOWS"))]
    pub requests_per_second: Option<u32>,
    /// The TCP connections that one IPv4 address or IPv6 /64 may keep open, on each node. The node drops further SYNs, and resets the excess at its own sockets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = "MAX_NEW_FLOWS"))]
    pub connections_per_source: Option<u32>,
}

/// A service on the nodes or their pods.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.endPort) || self.endPort >= self.port")
    .message("endPort is below port: write the first port of the range in port and the last in endPort"))]
#[x_kube(validation = Rule::new("!has(self.capacity.connectionsPerSource) || self.protocol == 'TCP'")
    .message("connectionsPerSource needs the protocol TCP: for UDP, write newFlowsPerSecondPerSource"))]
pub struct ProtectedService {
    /// The service's addresses. Default: every target of the protection.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_FEW_ENTRIES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub cidrs: Vec<Cidr>,
    /// TCP or UDP.
    pub protocol: ServiceProtocol,
    /// The port number, 1 to 65535.
    #[schemars(range(min = 1, max = 65535))]
    pub port: u16,
    /// The last port of a range that starts at port. Each port has the capacity for itself. Default: a single port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub end_port: Option<u16>,
    /// The load that the service can take on one node.
    pub capacity: Capacity,
}
