//! Converts the host's interfaces and addresses into the data plane's input for a plan.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use sluice_abi::MAX_NODE_SET;
use sluice_datapath::{LocalInterface, selects};
use sluice_netdev::{
    Facts, Nic, NodeAddr, delegates, hardware_merging_fix, is_bypassed, is_resolved_bridge, merging_fix,
    outward_interfaces, physical_ports, resets_link, vlan_stripping_fix,
};
use sluice_plan::NodePlan;
use sluice_problem::{Problem, Reason};

use crate::host::nic_roles::{may_be_of_pod, of_services};
use crate::host::stacking::loses_vlan_tags;

/// The kernel's limit on the depth of stacked devices.
const MAX_NESTING: usize = 8;
pub const LOOPBACK_INDEX: u32 = 1;

/// Describes every interface for the data plane. An interface whose NIC would hide packets from this plan has a rejection.
pub fn interfaces(facts: &Facts, plan: &NodePlan) -> Vec<LocalInterface> {
    let backends = held_backends(facts, plan);
    let mut relations = relations(facts);
    let with_subnet = with_subnet(facts);
    let outward = outward_interfaces(facts);
    let describe = |nic: &Nic| {
        let is_of_pod = may_be_of_pod(nic) && !with_subnet.contains(&nic.index);
        let held = backends.iter().filter(|local| below_vlans(facts, local.index) == nic.index);
        LocalInterface {
            backend_addresses: held.map(|local| local.address).collect(),
            has_subnet: with_subnet.contains(&nic.index) && !is_local_switch(nic, &facts.nics),
            is_outward: outward.contains(&nic.index),
            is_of_pod,
            loses_vlan_tags: loses_vlan_tags(nic, facts),
            members: members(nic, is_of_pod, facts).iter().map(|member| member.index).collect(),
            related: relations.remove(&nic.index).into_iter().flatten().collect(),
            ..interface(nic, &facts.nics, plan)
        }
    };
    facts.nics.iter().map(describe).collect()
}

/// Returns the other interfaces that run this one's XDP program. A pod's interface has none, even if it shares its MAC
/// address and program with others.
pub fn members<'a>(nic: &Nic, is_of_pod: bool, facts: &'a Facts) -> Vec<&'a Nic> {
    if is_of_pod { Vec::new() } else { delegates(nic, &facts.nics) }
}

/// Returns the private IPv4 subnets of an interface that leads only to local containers or virtual machines.
pub fn container_networks(nic: &Nic, facts: &Facts) -> Vec<IpNet> {
    let is_local = is_local_switch(nic, &facts.nics) || nic.driver.as_deref() == Some("veth");
    if nic.default_route || !is_local {
        return Vec::new();
    }
    let is_private = |local: &&NodeAddr| matches!(local.address, IpAddr::V4(address) if address.is_private());
    let private = facts
        .addresses
        .iter()
        .filter(|local| local.index == nic.index && !local.is_single())
        .filter(is_private);
    private.filter_map(|local| Some(IpNet::new(local.address, local.prefix_length).ok()?.trunc())).collect()
}

/// Returns the interfaces that have a global address with a subnet.
pub fn with_subnet(facts: &Facts) -> BTreeSet<u32> {
    facts
        .addresses
        .iter()
        .filter(|local| local.global && !local.is_single())
        .map(|local| local.index)
        .collect()
}

/// Returns each prefix that is on an interface's link, with that interface's index.
pub fn subnets(facts: &Facts) -> Vec<(u32, IpNet)> {
    let assigned = facts.addresses.iter().filter(|local| !local.is_single());
    let assigned = assigned.map(|local| (local.index, local.address, local.prefix_length));
    let routed = facts.on_link.iter().map(|route| (route.index, route.network.into(), route.prefix_length));
    assigned
        .chain(routed)
        .filter_map(|(index, address, length)| Some((index, IpNet::new(address, length).ok()?)))
        .collect()
}

/// Returns the node's own addresses, up to the map's capacity. VIPs on a backend's loopback are excluded, because the
/// failsafe must not pass their traffic.
pub fn addresses(facts: &Facts, plan: &NodePlan) -> BTreeSet<IpAddr> {
    let vips: BTreeSet<IpAddr> = vips(plan).collect();
    let mut addresses: Vec<&NodeAddr> =
        facts.addresses.iter().filter(|local| !local.vip && !vips.contains(&local.address)).collect();
    let ipvs_device = of_services(facts);
    // Pods' link-local addresses and Service addresses can number thousands, so the node's primary addresses come first.
    addresses.sort_by_key(|local| (ipvs_device == Some(local.index), !local.global, local.is_single()));
    addresses.iter().take(MAX_NODE_SET as usize).map(|local| local.address).collect()
}

/// Returns the node's addresses that are backend addresses in the plan.
pub fn held_backends(facts: &Facts, plan: &NodePlan) -> Vec<NodeAddr> {
    let node_addresses: BTreeSet<IpAddr> =
        facts.addresses.iter().filter(|local| !local.vip).map(|local| local.address).collect();
    let backends = plan.balancers.parts.iter().flat_map(|part| &part.targets).map(|target| target.backend);
    let held: BTreeSet<IpAddr> = backends.filter(|backend| node_addresses.contains(backend)).collect();
    facts.addresses.iter().filter(|local| held.contains(&local.address)).copied().collect()
}

/// Returns the interface on which the frames of a VLAN device arrive, or `index` for any other interface.
pub fn below_vlans(facts: &Facts, index: u32) -> u32 {
    let chain = std::iter::successors(Some(index), |index| facts.nic(*index)?.vlan_parent);
    chain.take(MAX_NESTING).last().unwrap_or(index)
}

/// Maps each interface to its controller, its members, its VLAN devices and its VLAN parent.
fn relations(facts: &Facts) -> BTreeMap<u32, BTreeSet<u32>> {
    let mut related = BTreeMap::<u32, BTreeSet<u32>>::new();
    for nic in &facts.nics {
        for other in nic.controller.into_iter().chain(nic.vlan_parent) {
            related.entry(nic.index).or_default().insert(other);
            related.entry(other).or_default().insert(nic.index);
        }
    }
    related
}

fn vips(plan: &NodePlan) -> impl Iterator<Item = IpAddr> {
    plan.balancers.parts.iter().flat_map(|part| &part.vips).map(|vip| vip.address)
}

fn interface(nic: &Nic, nics: &[Nic], plan: &NodePlan) -> LocalInterface {
    let balances = plan.balancers.parts.iter().any(|part| part.balances);
    let interface = LocalInterface {
        name: nic.name.clone(),
        alt_names: nic.alt_names.clone(),
        former_names: nic.former_names.clone(),
        ifindex: nic.index,
        default_route: nic.default_route && !is_resolved_bridge(nic, nics),
        without_ethernet: nic.without_ethernet,
        mtu: nic.mtu,
        // This changes whenever a program is attached or detached, and only load balancers need it.
        forwards: if balances { nic.forwards() } else { None },
        peer_discards: balances
            && nic.driver.as_deref() == Some("veth")
            && nic.xdp_features.is_some_and(|features| !features.forwards()),
        merging_fix: if balances { merging_fix(nic, nics) } else { None },
        hardware_merging_fix: if balances { hardware_merging_fix(nic, nics) } else { None },
        vlan_stripping_fix: vlan_stripping_fix(nic, nics),
        has_vlan_metadata: nic.xdp_features.is_some_and(|features| features.vlan_tag()),
        physical_ports: physical_ports(nic, nics).iter().map(|port| port.name.clone()).collect(),
        resets_link: resets_link(nic, nics),
        is_bypassed: is_bypassed(nic, nics),
        ..LocalInterface::default()
    };
    LocalInterface { rejection: balancer_rejection(nic, &interface, plan), ..interface }
}

/// Whether the interface leads only to the node's own pods or virtual machines.
fn is_local_switch(nic: &Nic, nics: &[Nic]) -> bool {
    let mut members = nics.iter().filter(|other| other.controller == Some(nic.index));
    match nic.driver.as_deref() {
        Some("bridge") => members.all(|member| matches!(member.driver.as_deref(), Some("veth" | "tun"))),
        driver => driver == Some("openvswitch"),
    }
}

/// Rejects a balancer on a trunk whose NIC strips VLAN tags: the frames that it sends back out would lose their tag.
fn balancer_rejection(nic: &Nic, interface: &LocalInterface, plan: &NodePlan) -> Option<Problem> {
    let balances =
        plan.balancers.parts.iter().any(|part| part.balances && selects(&part.interfaces, interface));
    let fix = interface.vlan_stripping_fix.as_ref()?;
    if !balances || !nic.vlan_devices || nic.vlan_stripping != Some(true) {
        return None;
    }
    Some(Problem {
        reason: Reason::VlanTagsStripped,
        message: format!(
            "VLAN tags are removed before XDP sees the frame, and a load balancer needs them: {fix}"
        ),
    })
}

#[cfg(test)]
mod tests {
    use sluice_plan::{BalancerPart, Balancers, Interfaces, TargetRef, VipRef};

    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    fn plan(balances: bool) -> NodePlan {
        let part = BalancerPart {
            balances,
            interfaces: Interfaces { names: vec!["eth0".into()], ..Interfaces::default() },
            vips: vec![
                VipRef { address: ip("203.0.113.10"), port: 80, protocol: 6, name: "http".into() },
                VipRef { address: ip("203.0.113.11"), port: 80, protocol: 6, name: "http".into() },
            ],
            targets: vec![TargetRef { vip: 1, backend: ip("192.0.2.7"), healthy: true }],
            ..BalancerPart::default()
        };
        NodePlan { balancers: Balancers { parts: vec![part], ..Balancers::default() }, ..NodePlan::default() }
    }

    fn trunk() -> Nic {
        Nic { name: "eth0".into(), vlan_devices: true, vlan_stripping: Some(true), ..Nic::default() }
    }

    #[test]
    fn a_trunk_that_strips_vlan_tags_rejects_only_balancers() {
        let facts = Facts { nics: vec![trunk()], ..Facts::default() };
        let refusal = interfaces(&facts, &plan(true))[0].rejection.clone().expect("rejected");
        assert_eq!(refusal.reason, Reason::VlanTagsStripped);
        assert!(refusal.message.contains("`ethtool -K eth0 rxvlan off`"), "{}", refusal.message);
        assert_eq!(interfaces(&facts, &plan(false))[0].rejection, None);
        let other = Facts { nics: vec![Nic { name: "eth1".into(), ..trunk() }], ..Facts::default() };
        assert_eq!(interfaces(&other, &plan(true))[0].rejection, None, "no balancer selects it");
    }

    #[test]
    fn a_backend_address_belongs_to_the_interface_below_its_vlan_device() {
        let nic = |index, controller, vlan_parent| Nic { index, controller, vlan_parent, ..Nic::default() };
        let nics = vec![nic(2, Some(3), None), nic(3, None, None), nic(4, None, Some(3)), nic(5, None, None)];
        let address =
            |index, text| NodeAddr { index, address: ip(text), global: true, prefix_length: 24, vip: false };
        let addresses = [address(4, "192.0.2.7"), address(5, "192.0.2.8")].into();
        let described = interfaces(&Facts { nics, addresses, ..Facts::default() }, &plan(false));
        let found: Vec<_> = described.into_iter().map(|one| (one.backend_addresses, one.related)).collect();
        assert_eq!(
            found,
            [(vec![], vec![3]), (vec![ip("192.0.2.7")], vec![2, 4]), (vec![], vec![3]), (vec![], vec![])]
        );
    }

    #[test]
    fn the_devices_of_pods_have_no_subnet() {
        let devices = [
            ("ice", None, Some(24)),
            ("bridge", None, Some(24)),
            ("ice", Some(1), None),
            ("bridge", None, Some(24)),
            ("veth", Some(3), None),
            ("vxlan", None, Some(32)),
        ];
        let mut facts = Facts::default();
        for (index, (driver, controller, prefix)) in (0..).zip(devices) {
            facts.nics.push(Nic { index, driver: Some(driver.into()), controller, ..Nic::default() });
            let address = |prefix_length| NodeAddr {
                index,
                address: ip("10.0.0.1"),
                global: true,
                prefix_length,
                vip: false,
            };
            facts.addresses.extend(prefix.map(address));
        }
        let found: Vec<bool> = interfaces(&facts, &plan(false)).iter().map(|one| one.has_subnet).collect();
        assert_eq!(found, [true, true, false, false, false, false]);
    }

    #[test]
    fn a_bond_receives_packets_under_the_indexes_of_its_members_and_a_bridge_does_not() {
        let nic = |index, driver: &str, controller| Nic {
            index,
            driver: Some(driver.into()),
            controller,
            ..Nic::default()
        };
        let nics = vec![nic(2, "ice", Some(3)), nic(3, "bond", Some(4)), nic(4, "bridge", None)];
        let described = interfaces(&Facts { nics, ..Facts::default() }, &plan(false));
        let found: Vec<Vec<u32>> = described.iter().map(|one| one.ingress_indexes().collect()).collect();
        assert_eq!(found, [vec![2], vec![3, 2], vec![4]]);
    }

    #[test]
    fn thousands_of_services_do_not_displace_the_node_address() {
        let address = |index, address, prefix_length| NodeAddr {
            index,
            address,
            global: true,
            prefix_length,
            vip: false,
        };
        let services = (0..2000).map(|host| address(9, IpAddr::V4((0x0a60_0000u32 + host).into()), 32));
        let own = address(2, ip("192.168.1.7"), 24);
        let facts = Facts { addresses: services.chain([own]).collect(), ..Facts::default() };
        let known = super::addresses(&facts, &NodePlan::default());
        assert!(
            known.contains(&ip("192.168.1.7")) && known.len() == MAX_NODE_SET as usize,
            "{}",
            known.len()
        );
    }

    #[test]
    fn primary_addresses_take_priority_over_pod_and_service_addresses() {
        let own =
            NodeAddr { index: 2, address: ip("10.128.0.5"), global: true, prefix_length: 32, vip: false };
        let link_local = |host: u32| {
            let address = IpAddr::V6((0xfe80u128 << 112 | u128::from(host)).into());
            NodeAddr { index: 2 + host, address, global: false, prefix_length: 64, vip: false }
        };
        let service =
            |host: u32| NodeAddr { index: 1, address: IpAddr::V4((0x0a60_0000 + host).into()), ..own };
        let known = |pods: u32, services: u32| {
            let nics = vec![Nic { index: 1, name: "kube-ipvs0".into(), ..Nic::default() }];
            let addresses =
                (0..=pods).map(link_local).chain((0..services).map(service)).chain([own]).collect();
            super::addresses(&Facts { nics, addresses, ..Facts::default() }, &NodePlan::default())
        };
        assert!(known(2000, 0).contains(&own.address));
        assert!(known(0, 2000).is_superset(&[own.address, ip("fe80::")].into()));
    }

    #[test]
    fn vips_are_not_node_addresses() {
        let address =
            |text, vip| NodeAddr { index: 1, address: ip(text), global: true, prefix_length: 24, vip };
        let addresses =
            [address("192.0.2.7", false), address("203.0.113.10", false), address("198.51.100.1", true)];
        let own = super::addresses(&Facts { addresses: addresses.into(), ..Facts::default() }, &plan(true));
        assert_eq!(own, [ip("192.0.2.7")].into());
    }
}
