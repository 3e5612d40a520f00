//! Tests of the rings whose owners keep their slots.

#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use sluice_balance::rings::{Drains, LiveBackends, Placement, Ring, Rings, advance_with};
use sluice_plan::protocol::{TCP, UDP};
use sluice_plan::substitute;
use sluice_policy::{Backend, Balancer, BalancerOptions, Tunnel, VipPort};

const KEPT: [Placement; 2] = [Placement::KeptTogether, Placement::KeptSpread];

fn address(name: char) -> IpAddr {
    Ipv4Addr::from_bits(0x0a00_0000 | u32::from(name)).into()
}

fn port(protocol: u8) -> VipPort {
    VipPort { name: String::new(), protocol, port: 80, end_port: None }
}

/// A Service on the nodes A to D, and its committed state.
struct Service {
    placement: Placement,
    balancer: Balancer,
    rings: Rings,
    drains: Drains,
    unhealthy: BTreeSet<IpAddr>,
    live: LiveBackends,
    now: i64,
}

impl Service {
    fn new(placement: Placement) -> Service {
        let balancer = Balancer {
            object: Default::default(),
            created: 0,
            nodes: Default::default(),
            interfaces: Default::default(),
            addresses: vec![Ipv4Addr::new(203, 0, 113, 10).into()],
            ports: vec![port(TCP)],
            backends: Vec::new(),
            slots: 256,
            health_check: None,
            options: BalancerOptions { service: Some("shop".to_owned()), ..BalancerOptions::default() },
        };
        let live = LiveBackends { serving: "ABCD".chars().map(address).collect(), ..LiveBackends::default() };
        Service {
            placement,
            balancer,
            rings: Rings::new(),
            drains: Drains::new(),
            unhealthy: BTreeSet::new(),
            live,
            now: 0,
        }
    }

    /// Each letter is a node with a pod. Returns the next ring of the first port.
    fn with_pods(&mut self, nodes: &str) -> Ring {
        let backend = |name| Backend { address: address(name), weight: nodes.contains(name).into() };
        self.balancer.backends = "ABCD".chars().map(backend).collect();
        let Service { placement, balancer, rings, drains, unhealthy, live, now } = &*self;
        (self.rings, self.drains) = advance_with(*placement, rings, drains, balancer, unhealthy, live, *now);
        self.rings.values().next().unwrap().clone()
    }
}

#[test]
fn only_a_tunnelled_cluster_service_with_affinity_or_udp_keeps_its_ring() {
    let mut balancer = Service::new(Placement::ByWeight).balancer;
    assert_eq!(Placement::of(&balancer, true, false), Placement::ByWeight);
    balancer.options.client_affinity = true;
    assert_eq!(Placement::of(&balancer, true, false), Placement::KeptTogether);
    balancer.options.client_affinity = false;
    balancer.ports.push(port(UDP));
    assert_eq!(Placement::of(&balancer, true, false), Placement::KeptTogether);
    assert_eq!(Placement::of(&balancer, true, true), Placement::KeptSpread);
    assert_eq!(Placement::of(&balancer, false, false), Placement::ByWeight);
    balancer.options.tunnel = Tunnel::None;
    assert_eq!(Placement::of(&balancer, true, false), Placement::ByWeight);
    balancer.options = BalancerOptions::default();
    assert_eq!(Placement::of(&balancer, true, false), Placement::ByWeight);
}

#[test]
fn a_new_pod_moves_no_slot() {
    for placement in KEPT {
        let mut service = Service::new(placement);
        let before = service.with_pods("AB");
        assert_eq!(service.with_pods("ABCD"), before);
        assert!(service.drains.is_empty());
    }
}

#[test]
fn a_ring_that_followed_the_weights_stays_as_it_is() {
    for placement in KEPT {
        let mut service = Service::new(Placement::ByWeight);
        let before = service.with_pods("ABC");
        service.placement = placement;
        assert_eq!(service.with_pods("ABCD"), before);
    }
}

#[test]
fn new_services_start_on_one_node_each_unless_a_router_spreads_them() {
    let mut owners = BTreeSet::new();
    for host in 0..30 {
        let mut service = Service::new(Placement::KeptTogether);
        service.balancer.addresses = vec![Ipv4Addr::new(203, 0, 113, host).into()];
        let ring = service.with_pods("ABC");
        assert_eq!(ring.backends().len(), 1);
        owners.insert(ring.backends()[0]);
    }
    assert_eq!(owners, "ABC".chars().map(address).collect());
    assert_eq!(Service::new(Placement::KeptSpread).with_pods("ABC").backends().len(), 3);
}

#[test]
fn the_slots_of_an_owner_without_a_pod_join_the_other_slots() {
    for remaining in ["BCD", "ACD"] {
        let mut service = Service::new(Placement::ByWeight);
        service.with_pods("AB");
        service.placement = Placement::KeptTogether;
        let kept = address(remaining.chars().next().unwrap());
        assert_eq!(service.with_pods(remaining).backends(), [kept]);
    }
}

#[test]
fn the_slots_of_a_failed_owner_go_to_its_substitutes_and_do_not_return() {
    for placement in KEPT {
        let mut service = Service::new(placement);
        service.with_pods("A");
        service.live.closed.insert(address('A'));
        service.live.bypassed.insert(address('A'));
        let during = service.with_pods("ABC");
        for (slot, owner) in (0..).zip(during.owners()) {
            assert_eq!(owner, substitute(slot, ['B', 'C'].map(address)));
        }
        service.live.closed.clear();
        service.live.bypassed.clear();
        assert_eq!(service.with_pods("ABC"), during);
    }
}

#[test]
fn an_owner_without_a_pod_keeps_its_slots_until_a_node_with_a_pod_can_take_them() {
    let mut service = Service::new(Placement::KeptTogether);
    service.with_pods("A");
    service.unhealthy.insert(address('B'));
    assert_eq!(service.with_pods("B").backends(), [address('A')]);
    service.unhealthy.clear();
    assert_eq!(service.with_pods("B").backends(), [address('B')]);
}

#[test]
fn a_new_port_and_a_larger_ring_keep_each_client_on_its_node() {
    let mut service = Service::new(Placement::ByWeight);
    let before = service.with_pods("AB");
    service.placement = Placement::KeptTogether;
    service.balancer.ports.push(port(UDP));
    service.balancer.slots *= 2;
    service.with_pods("ABCD");
    assert_eq!(service.rings.len(), 2);
    for ring in service.rings.values() {
        assert!(ring.owners().eq(before.owners().chain(before.owners())));
    }
}

#[test]
fn without_pongs_a_detour_stays_unsettled_while_a_node_without_slots_may_hold_its_connections() {
    let mut service = Service::new(Placement::KeptTogether);
    // A Service with a health check has no pongs.
    let second = std::time::Duration::from_secs(1);
    let probe = sluice_policy::Probe::Tcp;
    let check =
        sluice_policy::HealthCheck { port: 80, interval: second, timeout: second, rise: 1, fall: 1, probe };
    service.balancer.health_check = Some(check);
    service.live.serving = ['A', 'B'].map(address).into();
    service.with_pods("A");
    service.live.bypassed.insert(address('A'));
    service.with_pods("AB");
    service.live.bypassed.clear();
    for _ in 0..2 {
        service.now += 3_600_000;
        service.with_pods("AB");
    }
    assert!(!service.drains.is_empty());
}
