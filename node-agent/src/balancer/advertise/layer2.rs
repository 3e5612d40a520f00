//! Chooses the interfaces on which this node announces each address.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use sluice_announce::{Announcements, Binding};
use sluice_netdev::{Facts, NodeAddr};

use super::readiness::balancing_interfaces;
use crate::balancer::NodeView;
use crate::host::interfaces;

/// Announces each served VIP on the interfaces that are in its subnet and whose frames pass the balancer.
pub fn announcements(view: &NodeView, served: &BTreeSet<IpAddr>) -> Announcements {
    let facts = &view.facts;
    let subnets: Vec<(u32, IpNet)> = facts.addresses.iter().filter_map(subnet).collect();
    let mut vips = BTreeSet::new();
    for part in &view.plan.balancers.parts {
        let covered = with_upper_devices(facts, balancing_interfaces(view, part));
        for vip in part.vips.iter().map(|vip| vip.address).filter(|vip| served.contains(vip)) {
            let on_link =
                subnets.iter().filter(|(index, subnet)| covered.contains(index) && subnet.contains(&vip));
            vips.extend(on_link.filter_map(|(index, _)| binding(facts, *index, vip)));
        }
    }
    let backends = interfaces::held_backends(facts, &view.plan);
    let backends = backends.into_iter().filter_map(|own| binding(facts, own.index, own.address));
    Announcements { vips, backends: backends.collect() }
}

fn subnet(own: &NodeAddr) -> Option<(u32, IpNet)> {
    let subnet = IpNet::new(own.address, own.prefix_length).ok()?;
    (!own.is_single()).then_some((own.index, subnet))
}

fn binding(facts: &Facts, ifindex: u32, address: IpAddr) -> Option<Binding> {
    let nic = facts.nic(ifindex).filter(|nic| nic.up && !nic.without_ethernet)?;
    Some(Binding { ifindex, address, mac: nic.mac? })
}

/// Adds the VLAN devices, bonds and bridges that are stacked on these interfaces, at any depth.
fn with_upper_devices(facts: &Facts, mut indexes: BTreeSet<u32>) -> BTreeSet<u32> {
    let mut pending: Vec<u32> = indexes.iter().copied().collect();
    while let Some(lower) = pending.pop() {
        let vlans = facts.nics.iter().filter(|nic| nic.vlan_parent == Some(lower)).map(|nic| nic.index);
        let controller = facts.nic(lower).and_then(|nic| nic.controller);
        pending.extend(vlans.chain(controller).filter(|upper| indexes.insert(*upper)));
    }
    indexes
}

#[cfg(test)]
mod tests {
    use sluice_netdev::Nic;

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
        let Announcements { vips, backends } = announcements(&view, &served.iter().copied().collect());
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

    #[test]
    fn a_backend_address_is_announced_even_if_no_vip_is_served() {
        assert_eq!(announced(address(4, BACKEND, 24), &[]), [vec![], vec![4]]);
    }
}
