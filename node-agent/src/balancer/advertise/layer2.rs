//! Chooses the interfaces on which this node announces each address.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use sluice_announce::{Announcements, Binding};
use sluice_balance::attraction::revision;
use sluice_netdev::{Facts, Nic};
use sluice_plan::BalancerPart;

use super::off_link;
use crate::balancer::NodeView;
use crate::balancer::node_view::balancing_interfaces;
use crate::host::interfaces;
use crate::host::stacking::with_upper_devices;

/// Returns the addresses that this node announces, with their interfaces.
///
/// A served VIP is announced on each interface that has it in a subnet and whose frames pass the load balancer. If there is no
/// such interface, [`off_link`] chooses. A pool can turn the announcements off.
///
/// The node claims a VIP in `last_resort` only while the election has no better candidate.
pub fn announcements(
    view: &NodeView,
    served: &BTreeSet<IpAddr>,
    last_resort: &BTreeSet<IpAddr>,
) -> Announcements {
    let facts = &view.facts;
    let subnets = interfaces::subnets(facts);
    let mut wanted = Announcements {
        last_resort: served & last_resort,
        epoch: [view.epoch.incarnation, view.epoch.term, view.epoch.index],
        ..Announcements::default()
    };
    let mut heartbeat_links: BTreeSet<u32> = answering_interfaces(facts, &subnets).collect();

    for part in view.plan.balancers.parts.iter().filter(|part| part.balances) {
        let links = BalancerLinks::new(view, part, &subnets);
        // Heartbeats tell a node that has lost the operator whether its routes are outdated.
        if !view.plan.bgp_peers.is_empty() {
            let with_subnet = subnets.iter().map(|(index, _)| *index);
            heartbeat_links.extend(with_subnet.filter(|index| links.covered.contains(index)));
            // The lowest bit keeps the hash from being 0, which stands for a node without BGP.
            wanted.plan_revision = (wanted.plan_revision ^ revision(part)) | 1;
        }

        let vips: BTreeSet<IpAddr> = part.vips.iter().map(|vip| vip.address).collect();
        for vip in vips {
            let is_turned_off = part.advertising.layer2_of(vip) == Some(false);
            if is_turned_off {
                continue;
            }
            let chosen = links.choose(vip);
            // Heartbeats also tell the peers that a restarted agent no longer serves a VIP.
            heartbeat_links.extend(links.on_link(vip));
            heartbeat_links.extend(&chosen);
            links.report_missing_link(vip, &chosen, &mut wanted);

            if links.is_reserved(vip) {
                wanted.reserved.insert(vip);
            } else if served.contains(&vip) && !chosen.is_empty() {
                wanted.vips.extend(chosen.iter().filter_map(|index| binding(facts, *index, vip)));
                *wanted.revisions.entry(vip).or_default() ^= revision(part);
            }
        }
    }

    wanted.interfaces = heartbeat_links.into_iter().filter_map(|index| own_binding(view, index)).collect();
    let backends = interfaces::held_backends(facts, &view.plan);
    wanted.backends =
        backends.into_iter().filter_map(|local| binding(facts, local.index, local.address)).collect();
    wanted
}

/// The node's interfaces as one load balancer sees them.
struct BalancerLinks<'a> {
    view: &'a NodeView,
    part: &'a BalancerPart,
    /// All subnets of the node, each with the index of its interface.
    subnets: &'a [(u32, IpNet)],
    /// The interfaces that are up and run the load balancer.
    balancing: BTreeSet<u32>,
    /// The balancing interfaces, and the devices that are stacked on them.
    covered: BTreeSet<u32>,
}

impl<'a> BalancerLinks<'a> {
    fn new(view: &'a NodeView, part: &'a BalancerPart, subnets: &'a [(u32, IpNet)]) -> Self {
        let balancing = balancing_interfaces(view, part);
        let covered = with_upper_devices(&view.facts, balancing.clone());
        BalancerLinks { view, part, subnets, balancing, covered }
    }

    /// Returns the interfaces that have the VIP in a subnet, whether or not they balance.
    fn on_link(&self, vip: IpAddr) -> impl Iterator<Item = u32> {
        self.subnets.iter().filter(move |(_, subnet)| subnet.contains(&vip)).map(|(index, _)| *index)
    }

    /// Returns a working Ethernet interface that has the VIP in a subnet.
    fn lan_nic(&self, vip: IpAddr) -> Option<&Nic> {
        let mut nics = self.on_link(vip).filter_map(|index| self.view.facts.nic(index));
        nics.find(|nic| nic.up && !nic.without_ethernet)
    }

    /// Returns the interfaces on which to announce the VIP.
    fn choose(&self, vip: IpAddr) -> BTreeSet<u32> {
        let chosen: BTreeSet<u32> = self.on_link(vip).filter(|index| self.covered.contains(index)).collect();
        if !chosen.is_empty() {
            return chosen;
        }
        let is_on_other_link = self.lan_nic(vip).is_some();
        off_link::interfaces(self.view, self.part, &self.balancing, vip, is_on_other_link)
    }

    /// Records why the VIP has no working interface, if that is the case.
    fn report_missing_link(&self, vip: IpAddr, chosen: &BTreeSet<u32>, wanted: &mut Announcements) {
        if chosen.is_empty()
            && !self.covered.is_empty()
            && let Some(nic) = self.lan_nic(vip)
        {
            wanted.unselected.insert(vip, nic.name.clone());
        }
        let has_working_link =
            chosen.iter().any(|index| self.view.facts.nic(*index).is_some_and(|nic| nic.up));
        if !has_working_link && let Some(name) = self.link_down(vip) {
            wanted.links_down.insert(vip, name);
        }
    }

    /// Returns an interface that is down, and on which the node would otherwise announce the VIP.
    fn link_down(&self, vip: IpAddr) -> Option<String> {
        let facts = &self.view.facts;
        let outcome = self.view.outcome(self.part)?;
        let selected: BTreeSet<u32> = outcome.interfaces.iter().map(|interface| interface.ifindex).collect();
        let on_link: BTreeSet<u32> = self.on_link(vip).collect();

        let mut links = &on_link & &with_upper_devices(facts, selected.clone());
        if links.is_empty() {
            links = off_link::interfaces(self.view, self.part, &selected, vip, !on_link.is_empty());
        }
        let down = links.into_iter().filter_map(|index| facts.nic(index)).find(|nic| !nic.up)?;
        Some(down.name.clone())
    }

    fn is_reserved(&self, vip: IpAddr) -> bool {
        self.subnets.iter().any(|(index, subnet)| self.covered.contains(index) && is_reserved(subnet, vip))
    }
}

/// Whether the VIP is the network or broadcast address. A point-to-point subnet has neither (RFC 3021, RFC 6164).
fn is_reserved(subnet: &IpNet, vip: IpAddr) -> bool {
    let is_point_to_point = subnet.prefix_len() + 1 >= subnet.max_prefix_len();
    !is_point_to_point && (vip == subnet.network() || (vip.is_ipv4() && vip == subnet.broadcast()))
}

/// Returns the interfaces on which the kernel may answer ARP for an address of another device, such as `lo` or `kube-ipvs0`.
/// Heartbeats there tell the VIP's owner that the answer comes from a Sluice node.
fn answering_interfaces(facts: &Facts, subnets: &[(u32, IpNet)]) -> impl Iterator<Item = u32> {
    let is_on_other_device = |index: u32, subnet: &IpNet| {
        let mut singles = facts.addresses.iter().filter(|local| local.address.is_ipv4() && local.is_single());
        singles.any(|local| local.index != index && subnet.contains(&local.address))
    };
    subnets
        .iter()
        .filter(move |(index, subnet)| subnet.addr().is_ipv4() && is_on_other_device(*index, subnet))
        .map(|(index, _)| *index)
}

/// Returns one of the node's own addresses on the interface, preferably IPv4.
fn own_binding(view: &NodeView, ifindex: u32) -> Option<Binding> {
    let candidates = view.facts.addresses.iter().filter(|local| local.index == ifindex && !local.vip);
    // An address without a subnet comes last, because it may move between nodes.
    let chosen = candidates.min_by_key(|local| (local.is_single(), local.address))?;
    binding(&view.facts, ifindex, chosen.address)
}

fn binding(facts: &Facts, ifindex: u32, address: IpAddr) -> Option<Binding> {
    let nic = facts.nic(ifindex)?;
    if !nic.up || nic.without_ethernet {
        return None;
    }
    Some(Binding { ifindex, address, mac: nic.mac? })
}

#[cfg(test)]
mod tests {
    use sluice_netdev::{Nic, NodeAddr};

    use super::*;
    use crate::balancer::node_view::fixtures::{BACKEND, VIP, address, ip, nic, view};

    /// Interface 2 balances and is a member of bond 3, which carries VLAN device 4. Interface 5 is unrelated.
    fn announced(own: NodeAddr, served: &[IpAddr]) -> [Vec<u32>; 2] {
        let mut view = view(|_| ());
        view.facts.nics = vec![
            Nic { controller: Some(3), ..nic(2) },
            nic(3),
            Nic { vlan_parent: Some(3), ..nic(4) },
            nic(5),
        ];
        view.facts.addresses = [own].into();
        let Announcements { vips, backends, .. } =
            announcements(&view, &served.iter().copied().collect(), &BTreeSet::new());
        [vips, backends].map(|bindings| bindings.iter().map(|binding| binding.ifindex).collect())
    }

    #[test]
    fn a_vip_is_announced_in_its_subnet_on_or_above_the_balancer() {
        for (own, expected) in [
            (address(2, "192.0.2.1", 24), vec![2]),
            (address(3, "192.0.2.1", 24), vec![3]),
            (address(4, "192.0.2.1", 24), vec![4]),
            (address(5, "192.0.2.1", 24), vec![]),
            (address(2, "192.0.2.1", 29), vec![]),
            (address(2, VIP, 32), vec![]),
        ] {
            assert_eq!(announced(own, &[ip(VIP)]), [expected, vec![]], "{own:?}");
        }
    }

    fn serving(vip: &str, own: &[NodeAddr], edit: impl FnOnce(&mut BalancerPart)) -> Announcements {
        let mut view = view(|part| {
            part.vips[0].address = ip(vip);
            edit(part);
        });
        view.facts.addresses = own.iter().copied().collect();
        announcements(&view, &[ip(vip)].into(), &BTreeSet::new())
    }

    #[test]
    fn a_pool_turns_the_announcements_on_or_off() {
        for (own, setting, is_announced) in [
            ("192.0.2.1", None, true),
            ("192.0.2.1", Some(false), false),
            ("198.51.100.1", None, false),
            ("198.51.100.1", Some(true), true),
        ] {
            let wanted = serving(VIP, &[address(2, own, 24)], |part| {
                part.interfaces.patterns = vec!["*".into()];
                part.advertising.layer2 = Vec::from_iter(setting.map(|is_on| (ip(VIP), is_on)));
            });
            assert_eq!(
                [wanted.vips.is_empty(), wanted.interfaces.is_empty()],
                [!is_announced; 2],
                "{own} {setting:?}"
            );
        }
    }

    #[test]
    fn a_lan_interface_that_is_down_is_reported_unless_the_vip_is_routed() {
        for (own, is_reported) in [(Some("192.0.2.1"), true), (None, true), (Some("198.51.100.1"), false)] {
            let mut view = view(|part| part.interfaces.patterns = vec!["*".into()]);
            view.facts.addresses = own.map(|own| address(2, own, 24)).into_iter().collect();
            let down = |view: &NodeView| announcements(view, &BTreeSet::new(), &BTreeSet::new()).links_down;
            assert!(down(&view).is_empty());
            view.facts.nics[0].up = false;
            assert_eq!(down(&view).contains_key(&ip(VIP)), is_reported, "{own:?}");
        }
    }

    #[test]
    fn network_and_broadcast_addresses_are_reported_instead_of_announced() {
        for (vip, own, length, is_reserved) in [
            ("192.0.2.255", "192.0.2.1", 24, true),
            ("192.0.2.0", "192.0.2.1", 24, true),
            ("192.0.2.255", "192.0.2.1", 23, false),
            ("192.0.2.0", "192.0.2.1", 31, false),
            ("2001:db8::", "2001:db8::1", 64, true),
            ("2001:db8::ff", "2001:db8::1", 120, false),
        ] {
            let wanted = serving(vip, &[address(2, own, length)], |_| ());
            assert_eq!(
                [wanted.vips.is_empty(), wanted.reserved.contains(&ip(vip))],
                [is_reserved; 2],
                "{vip}"
            );
        }
    }

    #[test]
    fn the_revision_follows_the_load_balancer_and_the_health_of_its_backends() {
        let revision =
            |edit: fn(&mut BalancerPart)| serving(VIP, &[address(2, "192.0.2.1", 24)], edit).revisions;
        assert_eq!(revision(|_| ()), revision(|part| part.targets.push(part.targets[0].clone())));
        assert_ne!(revision(|_| ()), revision(|part| part.targets[0].healthy = false));
        assert_ne!(revision(|_| ()), revision(|part| part.policy.hash = sluice_plan::Hash([1; 32])));
    }

    #[test]
    fn a_node_that_holds_an_on_link_address_on_another_device_sends_heartbeats() {
        for (held, expected) in [(VIP, vec![ip("192.0.2.1")]), ("10.96.0.1", vec![])] {
            let own = [address(2, "192.0.2.1", 24), address(9, held, 32)];
            let wanted = serving(VIP, &own, |part| part.balances = false);
            assert_eq!(wanted.interfaces.iter().map(|own| own.address).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn a_backend_address_is_announced_even_if_no_vip_is_served() {
        assert_eq!(announced(address(4, BACKEND, 24), &[]), [vec![], vec![4]]);
    }
}
