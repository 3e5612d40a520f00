//! Chooses the interfaces for a VIP that lies in no subnet of its load balancer's interfaces.

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_datapath::{LocalInterface, selects};
use sluice_netdev::{Facts, Nic};
use sluice_plan::BalancerPart;

use crate::balancer::NodeView;
use crate::host::stacking::{top_controller, with_upper_devices};

/// Returns the selected interfaces if the VIP's pool turns layer 2 on, or if no route could lead to them.
///
/// If the VIP `is_on_other_link`, in the subnet of an unselected interface, only an interface without an address can be on its LAN.
pub fn interfaces(
    view: &NodeView,
    part: &BalancerPart,
    balancing: &BTreeSet<u32>,
    vip: IpAddr,
    is_on_other_link: bool,
) -> BTreeSet<u32> {
    let facts = &view.facts;
    let selected =
        balancing.iter().filter_map(|index| facts.nic(*index)).filter(|nic| is_selected(part, nic));
    let mut nics: Vec<&Nic> = selected.map(|nic| top_controller(facts, nic)).collect();
    if part.advertising.layer2_of(vip) == Some(true) {
        nics.retain(|nic| !is_on_other_link || !is_routable(facts, nic, vip));
    } else if is_on_other_link
        || nics.iter().any(|nic| is_routable(facts, nic, vip))
        || view.plan.bgp_peers.iter().any(|peer| peer.settings.covers(vip))
    {
        nics.clear();
    }
    nics.iter().map(|nic| nic.index).collect()
}

/// Whether the load balancer's selector matches the NIC. Its program also runs on interfaces that only lead to backends or routers.
fn is_selected(part: &BalancerPart, nic: &Nic) -> bool {
    let interface = LocalInterface {
        name: nic.name.clone(),
        alt_names: nic.alt_names.clone(),
        former_names: nic.former_names.clone(),
        default_route: nic.default_route,
        ..LocalInterface::default()
    };
    selects(&part.interfaces, &interface)
}

/// Whether a router could have a route for the VIP to this interface, or to one that is stacked on it.
fn is_routable(facts: &Facts, nic: &Nic, vip: IpAddr) -> bool {
    if nic.default_route {
        return true;
    }
    let stack = with_upper_devices(facts, [nic.index].into());
    let mut addresses = facts.addresses.iter().filter(|local| stack.contains(&local.index) && !local.vip);
    // Only a global IPv6 address counts, because every interface has a link-local one.
    addresses.any(|local| local.address.is_ipv4() || (vip.is_ipv6() && local.global))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::balancer::node_view::fixtures::{VIP, address, ip, nic, view};

    /// All interfaces run the load balancer, and the policy selects those in `names`.
    fn chosen(names: &[&str], layer2: Option<bool>, is_on_other_link: bool) -> Vec<u32> {
        let mut view = view(|part| {
            part.interfaces.names = names.iter().map(ToString::to_string).collect();
            part.advertising.layer2 = Vec::from_iter(layer2.map(|is_on| (ip(VIP), is_on)));
        });
        let named = |index, name: &str| Nic { name: name.into(), ..nic(index) };
        view.facts.nics = vec![
            named(2, "addressed"),
            named(3, "bare"),
            Nic { default_route: true, ..named(4, "unnumbered") },
            named(5, "trunk"),
            Nic { vlan_parent: Some(5), ..named(6, "vlan") },
            Nic { controller: Some(8), ..named(7, "member") },
            Nic { driver: Some("bond".into()), ..named(8, "bond") },
        ];
        view.facts.addresses =
            [address(2, "198.51.100.2", 24), address(3, "2001:db8::3", 64), address(6, "198.18.0.6", 24)]
                .into();
        let part = &view.plan.balancers.parts[0];
        Vec::from_iter(interfaces(&view, part, &(2..=8).collect(), ip(VIP), is_on_other_link))
    }

    #[test]
    fn by_default_only_interfaces_that_no_route_can_reach_are_chosen() {
        assert_eq!(chosen(&["bare", "member"], None, false), [3, 8]);
        for names in [&["addressed", "bare"][..], &["unnumbered"], &["trunk"]] {
            assert_eq!(chosen(names, None, false), [0; 0], "{names:?}");
        }
        assert_eq!(chosen(&["bare"], None, true), [0; 0]);
    }

    #[test]
    fn a_pool_with_layer2_uses_every_selected_interface_that_can_be_on_the_lan() {
        assert_eq!(chosen(&["addressed", "bare"], Some(true), false), [2, 3]);
        assert_eq!(chosen(&["addressed", "bare"], Some(true), true), [3]);
    }
}
