//! The cluster's own addresses, which `allowCluster` passes.

use std::net::IpAddr;

use ipnet::IpNet;
use sluice_address_set::AddressSet;
use sluice_plan::Fleet;

use crate::class::KnownNode;
use crate::desired::Desired;

/// Collects the fleet's configured prefixes and the addresses of its nodes. In Kubernetes the Node objects supply those and the
/// pod ranges, so that nodes without an agent count too. In directory mode the agents report them.
pub(crate) fn addresses(fleet: &Fleet, desired: &Desired, agents: &[KnownNode]) -> AddressSet {
    let objects = || desired.nodes.iter().flat_map(|nodes| nodes.values());
    // A node's other interfaces may carry cluster traffic too.
    let reported =
        agents.iter().flat_map(|known| &known.node.addresses).filter(|address| is_routable(address));
    let hosts =
        objects().flat_map(|node| &node.addresses).chain(reported).map(|address| IpNet::from(*address));
    let pods = objects().flat_map(|node| &node.pod_ranges).copied();
    fleet.cluster_prefixes().chain(hosts).chain(pods).collect()
}

/// Whether anything says which addresses pods have.
pub(crate) fn has_pod_ranges(fleet: &Fleet, desired: &Desired) -> bool {
    let mut nodes = desired.nodes.iter().flat_map(|nodes| nodes.values());
    !fleet.cluster_networks.is_empty() || nodes.any(|node| !node.pod_ranges.is_empty())
}

fn is_routable(address: &IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => !v4.is_loopback() && !v4.is_link_local(),
        IpAddr::V6(v6) => !v6.is_loopback() && !v6.is_unicast_link_local(),
    }
}
