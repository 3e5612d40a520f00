//! Converts the host's interfaces and addresses into the data plane's input for a plan.

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_abi::MAX_NODE_SET;
use sluice_datapath::{InterfaceRejection, LocalInterface, PolicyOutcome, reason, selects};
use sluice_netdev::{Facts, Nic, NodeAddr, vlan_stripping_fix};
use sluice_plan::NodePlan;

use crate::host::node_facts::of_services;

/// Every interface, with the reason why nothing may be attached where the card would hide packets from this plan.
pub fn interfaces(facts: &Facts, plan: &NodePlan) -> Vec<LocalInterface> {
    facts.nics.iter().map(|nic| interface(nic, &facts.nics, plan)).collect()
}

/// The node's own addresses, as many as there is room for. A VIP on the loopback of a backend is none: failsafe must not open it.
pub fn addresses(facts: &Facts, plan: &NodePlan) -> BTreeSet<IpAddr> {
    let vips: BTreeSet<IpAddr> = vips(plan).collect();
    let own = facts.addresses.iter().filter(|own| !own.vip && !vips.contains(&own.address));
    let mut own: Vec<&NodeAddr> = own.collect();
    let services = of_services(facts);
    // Pods' interfaces may have thousands of link-local ones, and Services thousands more: what the node is reached by comes first.
    own.sort_by_key(|own| (services == Some(own.index), !own.global, own.single));
    own.iter().take(MAX_NODE_SET as usize).map(|own| own.address).collect()
}

/// VIPs of which this node is a backend.
pub fn served_vips(plan: &NodePlan, own: &BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
    let served = plan.balancers.parts.iter().flat_map(|part| {
        let targets = part.targets.iter().filter(|target| own.contains(&target.backend));
        targets.filter_map(|target| part.vips.get(target.vip as usize)).map(|vip| vip.address)
    });
    served.collect()
}

/// Interfaces where IPv4 packets come out of tunnels: those that open them, and those with the addresses that tunnels go to, which a
/// VLAN device, a bridge or a bond has in the place of the interface below it.
pub fn ingress_interfaces(plan: &NodePlan, facts: &Facts, outcomes: &[PolicyOutcome]) -> BTreeSet<u32> {
    let own = facts.addresses.iter().map(|own| own.address).filter(IpAddr::is_ipv4);
    let own: BTreeSet<IpAddr> = own.collect();
    let (mut interfaces, mut reached) = (BTreeSet::new(), BTreeSet::new());
    for part in &plan.balancers.parts {
        let backends = part.targets.iter().map(|target| target.backend);
        let ours: BTreeSet<IpAddr> = backends.filter(|backend| own.contains(backend)).collect();
        if !ours.is_empty() {
            let opens = outcomes.iter().filter(|outcome| outcome.policy == part.policy);
            interfaces.extend(opens.flat_map(|outcome| &outcome.interfaces).map(|opening| opening.ifindex));
            reached.extend(ours);
        }
    }
    interfaces
        .extend(facts.addresses.iter().filter(|own| reached.contains(&own.address)).map(|own| own.index));
    interfaces
}

fn vips(plan: &NodePlan) -> impl Iterator<Item = IpAddr> {
    plan.balancers.parts.iter().flat_map(|part| &part.vips).map(|vip| vip.address)
}

fn interface(nic: &Nic, all: &[Nic], plan: &NodePlan) -> LocalInterface {
    let balances = plan.balancers.parts.iter().any(|part| part.balances);
    let interface = LocalInterface {
        name: nic.name.clone(),
        alt_names: nic.alt_names.clone(),
        ifindex: nic.index,
        default_route: nic.default_route,
        without_ethernet: nic.without_ethernet,
        mtu: nic.mtu,
        // Changes with each program that comes or goes, which is of interest to nobody else.
        forwards: nic.forwards().filter(|_| balances),
        vlan_stripping_fix: vlan_stripping_fix(nic, all),
        has_vlan_metadata: nic.xdp_features.is_some_and(|features| features.vlan_tag()),
        rejection: None,
    };
    LocalInterface { rejection: balancer_rejection(nic, &interface, plan), ..interface }
}

/// Rejects a balancer on a trunk whose NIC strips VLAN tags: the frames that it sends back out would lose their tag.
fn balancer_rejection(nic: &Nic, interface: &LocalInterface, plan: &NodePlan) -> Option<InterfaceRejection> {
    let balances =
        plan.balancers.parts.iter().any(|part| part.balances && selects(&part.interfaces, interface));
    let fix = interface.vlan_stripping_fix.as_ref()?;
    (balances && nic.vlan_devices && nic.vlan_stripping == Some(true)).then(|| InterfaceRejection {
        reason: reason::VLAN_TAGS_STRIPPED.into(),
        detail: format!(
            "VLAN tags are removed before XDP sees the frame, and a load balancer needs them: {fix}"
        ),
    })
}

#[cfg(test)]
mod tests {
    use sluice_datapath::InterfaceOutcome;
    use sluice_plan::{BalancerPart, Balancers, Interfaces, TargetRef, VipRef};

    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    fn plan(balances: bool) -> NodePlan {
        let part = BalancerPart {
            policy: Default::default(),
            balances,
            interfaces: Interfaces { names: vec!["eth0".into()], ..Interfaces::default() },
            vips: vec![
                VipRef { address: ip("203.0.113.10"), port: 80, protocol: 6, name: "http".into() },
                VipRef { address: ip("203.0.113.11"), port: 80, protocol: 6, name: "http".into() },
            ],
            targets: vec![TargetRef { vip: 1, backend: ip("192.0.2.7"), healthy: true }],
            check: None,
        };
        NodePlan { balancers: Balancers { parts: vec![part], ..Balancers::default() }, ..NodePlan::default() }
    }

    fn trunk() -> Nic {
        Nic { name: "eth0".into(), vlan_devices: true, vlan_stripping: Some(true), ..Nic::default() }
    }

    #[test]
    fn a_stripping_trunk_refuses_balancers_only() {
        let facts = Facts { nics: vec![trunk()], ..Facts::default() };
        let refusal = interfaces(&facts, &plan(true))[0].rejection.clone().expect("refused");
        assert_eq!(refusal.reason, "VlanTagsStripped");
        assert!(refusal.detail.contains("`ethtool -K eth0 rxvlan off`"), "{}", refusal.detail);
        assert_eq!(interfaces(&facts, &plan(false))[0].rejection, None);
        let other = Facts { nics: vec![Nic { name: "eth1".into(), ..trunk() }], ..Facts::default() };
        assert_eq!(interfaces(&other, &plan(true))[0].rejection, None, "no balancer selects it");
    }

    #[test]
    fn tunnels_come_in_where_they_are_opened_and_where_their_address_is() {
        let opening = InterfaceOutcome { name: "eth1".into(), ifindex: 3, attachment: None, problem: None };
        let outcome = PolicyOutcome {
            policy: Default::default(),
            interfaces: vec![opening],
            selected: 1,
            problems: vec![],
            notes: vec![],
        };
        let ways_in = |address: &str| {
            let own = NodeAddr { index: 7, address: ip(address), global: true, single: false, vip: false };
            let facts = Facts { addresses: [own].into(), ..Facts::default() };
            super::ingress_interfaces(&plan(false), &facts, std::slice::from_ref(&outcome))
        };
        assert_eq!(ways_in("192.0.2.7"), [3, 7].into(), "eth1 and a VLAN device on it");
        assert_eq!(ways_in("192.0.2.8"), BTreeSet::new(), "no backend");
    }

    #[test]
    fn the_nodes_own_address_is_known_among_thousands_of_services() {
        let address = |index, address, single| NodeAddr { index, address, global: true, single, vip: false };
        let services = (0..2000).map(|host| address(9, IpAddr::V4((0x0a60_0000u32 + host).into()), true));
        let own = address(2, ip("192.168.1.7"), false);
        let facts = Facts { addresses: services.chain([own]).collect(), ..Facts::default() };
        let known = super::addresses(&facts, &NodePlan::default());
        assert!(
            known.contains(&ip("192.168.1.7")) && known.len() == MAX_NODE_SET as usize,
            "{}",
            known.len()
        );
    }

    #[test]
    fn addresses_that_the_node_is_reached_by_are_known_first() {
        let own = NodeAddr { index: 2, address: ip("10.128.0.5"), global: true, single: true, vip: false };
        let link_local = |host: u32| {
            let address = IpAddr::V6((0xfe80u128 << 112 | u128::from(host)).into());
            NodeAddr { index: 2 + host, address, global: false, single: false, vip: false }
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
    fn vips_are_no_addresses_of_the_node() {
        let address = |text, vip| NodeAddr { index: 1, address: ip(text), global: true, single: false, vip };
        let addresses =
            [address("192.0.2.7", false), address("203.0.113.10", false), address("198.51.100.1", true)];
        let own = super::addresses(&Facts { addresses: addresses.into(), ..Facts::default() }, &plan(true));
        assert_eq!(own, [ip("192.0.2.7")].into());
        assert_eq!(served_vips(&plan(true), &own), [ip("203.0.113.11")].into());
    }
}
