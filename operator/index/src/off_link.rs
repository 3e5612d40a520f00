//! Finds the VIPs that neither a node's subnet nor a BGP peer attracts, such as those of a public subnet on a private VLAN.
//!
//! An agent cannot decide this. If other nodes have the VIP's subnet, the VIP belongs to their LAN and not to the agent's.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use sluice_policy::AddressPool;

use crate::class::Snapshot;
use crate::node::KnownNode;

/// Returns the pool's VIPs for which nodes answer ARP and NDP by default, although the VIPs are outside their subnets.
pub(crate) fn vips(pool: &AddressPool, snapshot: &Snapshot, nodes: &[KnownNode]) -> BTreeSet<IpAddr> {
    let mut off_link = BTreeSet::new();
    if !has_default_layer2(pool) {
        return off_link;
    }
    let subnets = overlapping_subnets(pool, nodes);
    for balancer in &snapshot.balancers {
        let is_selected = |known: &KnownNode| balancer.nodes.matches(known.labels);
        for &vip in balancer.addresses.iter().filter(|vip| pool.holds(**vip)) {
            let is_attracted =
                subnets.iter().any(|(subnet, known)| subnet.contains(&vip) && is_selected(known))
                    || snapshot.bgp_peers.iter().any(|peer| peer.settings.covers(vip));
            let reports_subnets = |known: &KnownNode| !known.node.subnets.is_empty();
            if !is_attracted && nodes.iter().any(|known| reports_subnets(known) && is_selected(known)) {
                off_link.insert(vip);
            }
        }
    }
    off_link
}

/// Whether the pool leaves layer 2 to the default, because it sets neither layer 2 nor BGP peers.
///
/// A pool of the fleet configuration is left out, because it has no setting that turns layer 2 off.
fn has_default_layer2(pool: &AddressPool) -> bool {
    let is_object = !pool.object.uid.is_empty();
    let names_peers = pool.peers.as_ref().is_some_and(|names| !names.is_empty());
    is_object && pool.layer2.is_none() && !names_peers
}

fn overlapping_subnets<'a>(pool: &AddressPool, nodes: &[KnownNode<'a>]) -> Vec<(IpNet, KnownNode<'a>)> {
    let subnets = nodes.iter().flat_map(|known| known.node.subnets.iter().map(|subnet| (*subnet, *known)));
    subnets.filter(|(subnet, _)| pool.ranges.iter().any(|range| range.overlaps(&(*subnet).into()))).collect()
}
