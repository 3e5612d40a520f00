//! Derives the speaker's configuration from the plan. No I/O.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use sluice_bgp::{Attributes, Bfd, Peer, PeerConfig, Preference, Wanted};
use sluice_netdev::Facts;
use sluice_plan::{BgpPart, BgpSettings, Hash};

use super::{source, upstream};
use crate::balancer::NodeView;

/// The VIPs that this node serves.
pub type Routes = BTreeMap<IpAddr, Preference>;

/// Returns the key of a peer's session. It is not the object's name, so that a rename keeps the session.
pub fn session(peer: &BgpPart) -> String {
    peer.settings.address.to_string()
}

/// Returns the configuration, and the problems of peers by name. `read_password` returns a key's password and its problem.
///
/// A session keeps its `previous` settings while the new ones name a password or a source address that this node lacks.
pub fn of(
    node: &str,
    view: &NodeView,
    routes: Option<&Routes>,
    previous: &Wanted,
    now: i64,
    mut read_password: impl FnMut(&str) -> (Option<Vec<u8>>, Option<String>),
) -> (Wanted, BTreeMap<String, String>) {
    let mut peers = BTreeMap::new();
    let mut problems = BTreeMap::new();
    let mut owners = BTreeMap::new();
    for part @ BgpPart { name, settings, options, .. } in &view.plan.bgp_peers {
        // A stored plan may have this conflict.
        let owner: &String = owners.entry(settings.address).or_insert(name);
        if owner != name {
            let problem = format!(
                "spec.address: XdpBgpPeer {owner} has the same address on this node: delete one, or select other nodes"
            );
            problems.insert(name.clone(), problem);
            continue;
        }

        let (password, password_problem) = match &settings.password_key {
            Some(key) => read_password(key),
            None => (None, None),
        };
        let source = options.source.map(|prefix| source::choose(prefix, &view.facts)).transpose();
        if let Some(problem) = source.clone().err().or(password_problem) {
            problems.insert(name.clone(), problem);
        }

        let has_password = password.is_some() || settings.password_key.is_none();
        let mut peer = peer(node, settings, password, routes);
        match (source, previous.peers.get(&session(part))) {
            (Ok(source), _) if has_password => peer.config.source = source,
            // The password or the source address is missing, so only a running session continues.
            (_, Some(running)) => peer.config = running.config.clone(),
            (_, None) => continue,
        }
        peer.flow_attributes = upstream::flow_attributes(settings, options);
        for announcement in upstream::current(settings, now) {
            upstream::add(&mut peer, announcement);
        }
        peers.insert(session(part), peer);
    }
    let other_family = if peers.is_empty() { BTreeMap::new() } else { other_family(&view.facts) };
    (Wanted { peers, other_family, is_complete: routes.is_some() }, problems)
}

fn peer(node: &str, settings: &BgpSettings, password: Option<Vec<u8>>, routes: Option<&Routes>) -> Peer {
    let BgpSettings {
        address, asn, local_asn, multihop, hold_time, graceful_restart, local_preference, ..
    } = *settings;
    let bfd = settings.bfd.map(|(interval, multiplier)| Bfd { interval, multiplier });
    let router_id = router_id(node);
    let communities = settings.communities.clone();
    let large_communities = settings.large_communities.clone();
    let covered = routes.into_iter().flatten().filter(|(vip, _)| settings.covers(**vip));
    Peer {
        config: PeerConfig {
            address,
            source: None,
            asn,
            local_asn,
            router_id,
            password,
            multihop,
            hold_time,
            graceful_restart,
            bfd,
        },
        attributes: Attributes { communities, large_communities, local_preference },
        routes: Arc::new(covered.map(|(vip, preference)| (*vip, *preference)).collect()),
        flow_rules: Default::default(),
        flow_attributes: None,
        blackholes: Default::default(),
    }
}

/// Returns the identifier for sessions over IPv6. It looks like a unicast address, because some routers insist on that.
fn router_id(node: &str) -> Ipv4Addr {
    // Addresses that begin with 0 or 127 are reserved.
    const MAX_FIRST_OCTET: u8 = 126;

    let [first, second, third, fourth, ..] = Hash::of(node.as_bytes()).0;
    Ipv4Addr::new(1 + first % MAX_FIRST_OCTET, second, third, fourth)
}

/// Maps each of the node's addresses to one of the other IP family on the same interface.
fn other_family(facts: &Facts) -> BTreeMap<IpAddr, IpAddr> {
    let mut candidates: Vec<_> = facts.addresses.iter().filter(|local| local.global && !local.vip).collect();
    // The router may have no route to a deprecated prefix. An address without a subnet may move between nodes.
    candidates.sort_by_key(|local| (facts.unpreferred.contains(*local), local.is_single()));
    let mut best_by_interface_and_family = BTreeMap::new();
    for candidate in candidates {
        let key = (candidate.index, candidate.address.is_ipv4());
        best_by_interface_and_family.entry(key).or_insert(candidate.address);
    }

    let mut counterparts = BTreeMap::new();
    // A session's own address may have link scope.
    for local in
        facts.addresses.iter().filter(|local| !local.vip && (local.global || local.address.is_ipv4()))
    {
        let other_is_ipv4 = local.address.is_ipv6();
        if let Some(other) = best_by_interface_and_family.get(&(local.index, other_is_ipv4)) {
            counterparts.insert(local.address, *other);
        }
    }
    counterparts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::balancer::node_view::fixtures::{address, ip};

    #[test]
    fn deprecated_address_is_the_next_hop_only_if_there_is_no_other() {
        let (session, old) = (address(2, "192.0.2.11", 24), address(2, "2001:db8:1::11", 64));
        for (other, expected) in [
            (address(2, "2001:db8:2::11", 64), "2001:db8:2::11"),
            (address(2, "2001:db8:2::11", 128), "2001:db8:2::11"),
            (address(3, "2001:db8:2::11", 64), "2001:db8:1::11"),
        ] {
            let addresses = [session, old, other].into();
            let facts = Facts { addresses, unpreferred: [old].into(), ..Facts::default() };
            assert_eq!(other_family(&facts)[&session.address], ip(expected), "{other:?}");
        }
    }
}
