//! Finds the interfaces on which a load balancer needs the program. They can be more than its spec names.

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_plan::{BalancerPart, BgpPart};

use super::interface::{LocalInterface, selects};
use crate::balancer::Site;

/// Returns the indexes of the interfaces that need the program for this load balancer.
///
/// A node that balances needs the named interfaces and those that lead to backends: most drivers transmit XDP frames only while
/// they run a program, and backends return packets there. It also needs those that lead to the BGP peers that get its VIPs, because
/// their traffic arrives there.
///
/// A backend needs the named interfaces and the one with its address. If it has none of the names, they belong to the balancer
/// nodes, and its default-route interfaces take their place.
pub fn interfaces(
    part: &BalancerPart,
    peers: &[BgpPart],
    all: &[LocalInterface],
    site: &Site,
) -> BTreeSet<u32> {
    let backends = part.targets.iter().map(|target| target.backend);
    let local_backends: BTreeSet<IpAddr> =
        backends.filter(|backend| site.addresses.contains(backend)).collect();
    if !part.balances && local_backends.is_empty() {
        return BTreeSet::new();
    }

    let mut named = indexes(all, |interface| selects(&part.interfaces, interface));
    if named.is_empty() {
        if !part.balances {
            named = indexes(all, |interface| interface.default_route);
        } else if local_backends.is_empty() {
            return BTreeSet::new();
        }
    }

    let routed = if part.balances { routed_interfaces(part, peers, site) } else { BTreeSet::new() };
    let added = indexes(all, |interface| {
        let holds_backend =
            interface.backend_addresses.iter().any(|address| local_backends.contains(address));
        let is_covered = interface.related.iter().any(|other| named.contains(other));
        (holds_backend || routed.contains(&interface.ifindex)) && !is_covered && !interface.without_ethernet
    });
    &named | &added
}

fn indexes(interfaces: &[LocalInterface], is_wanted: impl Fn(&LocalInterface) -> bool) -> BTreeSet<u32> {
    interfaces.iter().filter(|interface| is_wanted(interface)).map(|interface| interface.ifindex).collect()
}

/// Returns the interfaces that lead to the ends of the balancer's tunnels, or to the BGP peers that get its VIPs.
fn routed_interfaces(part: &BalancerPart, peers: &[BgpPart], site: &Site) -> BTreeSet<u32> {
    let mut routed = BTreeSet::new();
    if !part.service.without_tunnel {
        let hops = part.targets.iter().filter_map(|target| site.next_hops.get(&target.backend));
        routed.extend(hops.map(|hop| hop.ifindex));
    }
    for (peer, ifindex) in router_interfaces(peers, site) {
        if part.vips.iter().any(|vip| peer.settings.covers(vip.address)) {
            routed.insert(ifindex);
        }
    }
    routed
}

/// Returns each peer whose next hop is known, with the interface that leads to it.
pub fn router_interfaces<'a>(peers: &'a [BgpPart], site: &Site) -> impl Iterator<Item = (&'a BgpPart, u32)> {
    peers.iter().filter_map(|peer| Some((peer, site.next_hops.get(&peer.settings.address.ip())?.ifindex)))
}

#[cfg(test)]
mod tests {
    use sluice_abi::NextHop;
    use sluice_plan::{Interfaces, TargetRef};

    use super::*;

    const BACKEND: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    /// eth0 (2) has the default route, and eth1 (3) is a member of bond0 (4).
    fn chosen(name: &str, balances: bool, address_on: Option<u32>, egress: Option<u32>) -> Vec<u32> {
        let all = [("eth0", 2, vec![]), ("eth1", 3, vec![4]), ("bond0", 4, vec![3])].map(
            |(name, ifindex, related)| LocalInterface {
                name: name.into(),
                ifindex,
                related,
                default_route: ifindex == 2,
                backend_addresses: Vec::from_iter(
                    address_on.filter(|holder| *holder == ifindex).map(|_| BACKEND),
                ),
                ..LocalInterface::default()
            },
        );
        let part = BalancerPart {
            balances,
            interfaces: Interfaces { names: vec![name.into()], ..Interfaces::default() },
            targets: vec![TargetRef { vip: 0, backend: BACKEND, healthy: true }],
            ..BalancerPart::default()
        };
        let site = Site {
            addresses: address_on.iter().map(|_| BACKEND).collect(),
            next_hops: egress
                .iter()
                .map(|&ifindex| (BACKEND, NextHop { ifindex, ..NextHop::default() }))
                .collect(),
            ..Site::default()
        };
        interfaces(&part, &[], &all, &site).into_iter().collect()
    }

    #[test]
    fn a_balancer_adds_the_interface_towards_its_backends() {
        assert_eq!(chosen("eth0", true, None, None), [2]);
        assert_eq!(chosen("eth0", true, None, Some(4)), [2, 4]);
        assert_eq!(chosen("eth1", true, None, Some(4)), [3], "a member already carries the bond's packets");
        assert!(chosen("eth9", true, None, Some(4)).is_empty(), "nothing arrives that could be forwarded");
    }

    #[test]
    fn a_backend_adds_the_interface_with_its_address() {
        assert_eq!(chosen("eth0", false, Some(4), None), [2, 4]);
        assert_eq!(chosen("uplink0", false, Some(1), None), [2], "the default route replaces unknown names");
        assert!(chosen("eth0", false, None, None).is_empty(), "the node is not a backend");
    }
}
