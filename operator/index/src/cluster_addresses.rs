//! The cluster's own addresses, which `allowCluster` passes.

use std::net::IpAddr;

use ipnet::IpNet;
use sluice_address_set::AddressSet;
use sluice_plan::Fleet;

use crate::desired::Desired;
use crate::node::KnownNode;

/// Collects the fleet's configured prefixes and the addresses of its nodes. In Kubernetes the Node objects supply those and the
/// pod ranges, so that nodes without an agent count too. In directory mode the agents report them.
pub(crate) fn addresses(fleet: &Fleet, desired: &Desired, agents: &[KnownNode]) -> AddressSet {
    let (nodes, pods) = nodes_and_pods(fleet, desired).unwrap_or_default();
    // A node's other interfaces may carry cluster traffic too.
    let reported =
        agents.iter().flat_map(|known| &known.node.addresses).filter(|address| is_routable(address));
    let reported = reported.map(|address| IpNet::from(*address));
    fleet.cluster_prefixes().chain(nodes).chain(pods).chain(reported).collect()
}

/// Returns the addresses in the Node objects and the known pod ranges. `None` in directory mode.
pub(crate) fn nodes_and_pods(fleet: &Fleet, desired: &Desired) -> Option<(Vec<IpNet>, Vec<IpNet>)> {
    let nodes = desired.nodes.as_ref()?.values();
    let hosts = nodes.clone().flat_map(|node| &node.addresses).map(|address| IpNet::from(*address));
    let pods = nodes.flat_map(|node| &node.pod_ranges).chain(&fleet.cluster_networks);
    Some((hosts.collect(), pods.copied().collect()))
}

fn is_routable(address: &IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => !v4.is_loopback() && !v4.is_link_local(),
        IpAddr::V6(v6) => !v6.is_loopback() && !v6.is_unicast_link_local(),
    }
}
