//! The networks that no feed may block.

use std::net::Ipv4Addr;

use ipnet::{IpNet, Ipv4Net};
use sluice_address_set::AddressSet;
use sluice_plan::Fleet;

use crate::cluster_addresses;
use crate::desired::Desired;
use crate::node::KnownNode;

/// The addresses behind a provider's NAT (RFC 6598), which clouds and VPNs also use for their networks.
const SHARED_ADDRESSES: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(100, 64, 0, 0), 10);

/// Returns the cluster, `adminNetworks`, and the nodes' gateways, resolvers and private subnets. `fleet` must have the addresses
/// of its host names.
pub(crate) fn collect(fleet: &Fleet, desired: &Desired, nodes: &[KnownNode]) -> AddressSet {
    let cluster = cluster_addresses::addresses(fleet, desired, nodes);
    let servers = nodes.iter().flat_map(|known| &known.node.gateways_and_resolvers).copied().map(IpNet::from);
    // A public subnet also has a provider's other customers.
    let subnets = nodes.iter().flat_map(|known| &known.node.subnets).copied().filter(is_private);
    cluster.iter().chain(fleet.admin_prefixes()).chain(servers).chain(subnets).collect()
}

fn is_private(subnet: &IpNet) -> bool {
    match subnet {
        IpNet::V4(subnet) => [subnet.network(), subnet.broadcast()]
            .iter()
            .all(|end| end.is_private() || end.is_link_local() || SHARED_ADDRESSES.contains(end)),
        IpNet::V6(subnet) => subnet.network().is_unique_local() || subnet.network().is_unicast_link_local(),
    }
}
