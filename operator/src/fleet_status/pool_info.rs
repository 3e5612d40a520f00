//! Counts the usage of address pools, and finds their problems.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use sluice_crds::PoolUsage;
use sluice_index::{Index, Snapshot, SourceError};
use sluice_policy::{AddressPool, AddressRange, BgpPeer, short_list};
use sluice_problem::{Problem, Reason};
use sluice_status::{NodeRegistry, NodeState, PoolInfo};

/// The count of available addresses stops here, so that an IPv6 pool fits into 32 bits.
const MAX_COUNTED: u128 = 1_000_000_000;

/// Returns `None` if no generation of the pool was valid.
pub fn pool_info(uid: &str, snapshot: &Snapshot, index: &Index, registry: &NodeRegistry) -> Option<PoolInfo> {
    let pool = snapshot.pools.iter().find(|pool| pool.object.uid == uid && !pool.is_retired)?;
    Some(PoolInfo {
        ipv4: usage(pool, IpAddr::is_ipv4, snapshot),
        ipv6: usage(pool, IpAddr::is_ipv6, snapshot),
        problem: problem(pool, snapshot).or_else(|| without_nodes(pool, index)),
        unannounced: unannounced(pool, &snapshot.bgp_peers, registry),
    })
}

/// Counts the pool's addresses of one IP family. Returns `None` if it has no range of that family.
fn usage(pool: &AddressPool, is_of_family: fn(&IpAddr) -> bool, snapshot: &Snapshot) -> Option<PoolUsage> {
    let ranges = || pool.ranges.iter().filter(|range| is_of_family(&range.first));
    let capacity = ranges().map(|range| range.capacity(pool.avoids_buggy)).reduce(u128::saturating_add)?;
    let vips = snapshot.balancers.iter().flat_map(|balancer| balancer.addresses.iter().copied());
    let assigned: BTreeSet<IpAddr> = vips.filter(|vip| ranges().any(|range| range.contains(*vip))).collect();
    let is_assignable = |address: &&IpAddr| ranges().any(|range| range.assigns(**address, pool.avoids_buggy));
    let unavailable = assigned.union(&snapshot.taken).filter(is_assignable).count() as u128;
    Some(PoolUsage {
        assigned: assigned.len() as u32,
        available: (capacity - unavailable).min(MAX_COUNTED) as u32,
    })
}

/// Returns the pool's first problem.
fn problem(pool: &AddressPool, snapshot: &Snapshot) -> Option<Problem> {
    if let Some((index, name)) = snapshot.pool_overlaps.get(&pool.object.uid) {
        let message = format!(
            "spec.addresses[{index}]: overlaps the older XdpAddressPool {name}, which keeps these addresses: remove them from one"
        );
        return Some(Problem::new(Reason::Conflict, message));
    }

    for other in snapshot.pools.iter().filter(|other| other.object != pool.object && !other.is_retired) {
        if let Some(index) = pool
            .ranges
            .iter()
            .position(|own_range| other.ranges.iter().any(|range| range.overlaps(own_range)))
        {
            let kind = if other.object.uid.is_empty() { "the fleet's pool" } else { "XdpAddressPool" };
            let name = &other.object.name;
            let message = format!(
                "spec.addresses[{index}]: overlaps {kind} {name}, so both assign these addresses: remove them from one"
            );
            return Some(Problem::new(Reason::Conflict, message));
        }
    }

    let exists = |name: &String| snapshot.bgp_peers.iter().any(|peer| peer.object.name == *name);
    if let Some(name) = pool.peers.iter().flatten().find(|name| !exists(name)) {
        let message =
            format!("spec.bgp.peers: there is no valid XdpBgpPeer {name}: create it, or correct the name");
        return Some(Problem::new(Reason::NotAnnounced, message));
    }

    if let Some(name) = &pool.webhook
        && snapshot.fleet.address_webhooks.iter().all(|webhook| webhook.name != *name)
    {
        let message =
            format!("spec.webhook: the fleet configuration has no webhook {name}: add it to addressWebhooks");
        return Some(Problem::new(Reason::NotAnnounced, message));
    }

    if pool.selected_namespaces.is_some() {
        return None;
    }
    let message = "spec.namespaceSelectors: the operator cannot read namespaces: apply this release's RBAC rules, or write \
                   spec.namespaces";
    Some(Problem::new(Reason::Pending, message.to_owned()))
}

/// Returns the problem if the pool's selector matches no node.
fn without_nodes(pool: &AddressPool, index: &Index) -> Option<Problem> {
    // The selector applies only to Services, so it has no effect in directory mode.
    let selector = pool.nodes.as_ref()?;
    let nodes = index.desired().nodes.as_ref()?;
    if nodes.values().any(|node| selector.matches(&node.labels)) {
        return None;
    }
    let message = "spec.nodeSelector: no node is selected, so the pool's Services do not answer: check it against the nodes' labels";
    Some(Problem::new(Reason::NoNodes, message.to_owned()))
}

/// Describes the first range that is on no node's LAN and has no BGP peer. A pool that sets `layer2` has stated its intent.
fn unannounced(pool: &AddressPool, peers: &[Arc<BgpPeer>], registry: &NodeRegistry) -> Option<String> {
    let nodes = || registry.nodes().values().filter(|node| node.greeted);
    let may_announce = |node: &NodeState, range: &AddressRange| {
        let mut subnets = node.facts.subnets.iter().filter_map(|text| text.parse::<IpNet>().ok());
        subnets.any(|subnet| range.overlaps(&subnet.into()))
    };
    if pool.layer2.is_some() || nodes().next().is_none() {
        return None;
    }

    let AddressRange { first, last, .. } = pool.ranges.iter().find(|range| {
        !peers.iter().any(|peer| peer.settings.covers(range.first) || peer.settings.covers(range.last))
            && !nodes().any(|node| may_announce(node, range))
    })?;
    Some(format!(
        "{first}-{last} is in no node's subnet, and no XdpBgpPeer takes it, so it may be unreachable: correct spec.addresses, or set \
         spec.layer2.enabled to true if the router asks for it with ARP or NDP, or to false if a route leads there"
    ))
}

/// Names the addresses that their pool no longer grants and that are still in use.
pub fn retired(snapshot: &Snapshot) -> impl Iterator<Item = SourceError> {
    snapshot.pools.iter().filter(|pool| pool.is_retired && !pool.ranges.is_empty()).map(|pool| {
        let addresses = short_list(pool.ranges.iter().map(|range| range.first), 1, ", ");
        SourceError {
            place: format!("the revocation of {addresses} by XdpAddressPool {}", pool.object.name),
            message: "waits while load balancers use them: delete those, or move their Services with the annotation sluice.dev/pool".to_owned(),
        }
    })
}

#[cfg(test)]
mod tests {
    use sluice_index::Monotonic;
    use sluice_proto::v1::{Hello, NodeFacts};

    use super::*;

    #[test]
    fn a_pool_outside_all_known_subnets_gets_a_warning_unless_it_sets_layer2() {
        let ranges = vec!["192.168.1.240/28".parse::<IpNet>().unwrap().into()];
        for (subnets, layer2, is_warned) in [
            (&["192.168.0.0/24"][..], None, true),
            (&["192.168.0.0/24"], Some(false), false),
            (&["192.168.0.0/24", "192.168.1.0/24"], None, false),
            (&["192.168.0.0/24", ""], None, true),
            (&[], None, false),
        ] {
            let mut registry = NodeRegistry::default();
            for (number, subnet) in subnets.iter().enumerate() {
                let subnets = subnet.split_terminator(',').map(str::to_owned).collect();
                let facts = Some(NodeFacts { subnets, ..NodeFacts::default() });
                registry.connected(&number.to_string(), &Hello { facts, ..Hello::default() }, Monotonic(0));
            }
            let pool = AddressPool { ranges: ranges.clone(), layer2, ..AddressPool::default() };
            assert_eq!(unannounced(&pool, &[], &registry).is_some(), is_warned, "{subnets:?} {layer2:?}");
        }
    }
}
