//! The networks that no feed may block.

use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use sluice_address_set::AddressSet;
use sluice_plan::Fleet;

use crate::cluster_addresses;
use crate::desired::Desired;
use crate::node::{KnownNode, Node};

const PRIVATE_RANGES: [IpNet; 7] = [
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(10, 0, 0, 0), 8)),
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(172, 16, 0, 0), 12)),
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(192, 168, 0, 0), 16)),
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16)),
    // These are the addresses behind a provider's NAT (RFC 6598), which clouds and VPNs also use for their networks.
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(100, 64, 0, 0), 10)),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::new(0xfc00, 0, 0, 0, 0, 0, 0, 0), 7)),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0), 10)),
];

/// Returns the cluster, `adminNetworks`, and the nodes' gateways, resolvers and private networks. `fleet` must have the addresses
/// of its host names.
pub(crate) fn collect(fleet: &Fleet, desired: &Desired, nodes: &[KnownNode]) -> AddressSet {
    let cluster = cluster_addresses::addresses(fleet, desired, nodes);
    let servers = nodes.iter().flat_map(|known| &known.node.gateways_and_resolvers).copied().map(IpNet::from);
    let private = nodes.iter().flat_map(|known| private_networks(known.node));
    cluster.iter().chain(fleet.admin_prefixes()).chain(servers).chain(private).collect()
}

/// Leaves out public subnets, because they also have a provider's other customers.
fn private_networks(node: &Node) -> Vec<IpNet> {
    let is_private = |subnet: &&IpNet| PRIVATE_RANGES.iter().any(|range| range.contains(*subnet));
    let mut networks = Vec::from_iter(node.subnets.iter().filter(is_private).copied());
    // Many VPNs and providers assign a single address, and route its neighbours. Those can be anywhere in its range.
    for address in &node.addresses {
        if !node.subnets.iter().any(|subnet| subnet.contains(address)) {
            networks.extend(PRIVATE_RANGES.iter().find(|range| range.contains(address)));
        }
    }
    networks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_private_address_without_a_subnet_stands_for_its_whole_range() {
        let addresses = ["10.8.0.1", "192.168.1.7", "198.51.100.7", "203.0.113.7"];
        let node = Node {
            addresses: addresses.map(|address| address.parse().unwrap()).into(),
            subnets: ["192.168.1.0/24", "198.51.100.0/24"].map(|subnet| subnet.parse().unwrap()).into(),
            ..Node::default()
        };
        let networks = Vec::from_iter(private_networks(&node).iter().map(IpNet::to_string));
        assert_eq!(networks, ["192.168.1.0/24", "10.0.0.0/8"]);
    }
}
