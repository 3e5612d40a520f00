//! Tests of the previous backends that ring slots keep.

#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::assert_matches;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use sluice_balance::rings::{
    Drains, Flow, LiveBackends, Previous, Ring, Rings, advance, held_backends, next_deadline, repair_all,
};
use sluice_plan::protocol::{TCP, UDP};
use sluice_policy::{
    Backend, Balancer, BalancerOptions, Draining, HealthCheck, Interfaces, NodeSelector, ObjectRef, Probe,
    VipPort,
};

const TIMEOUT_MS: i64 = 100;
/// The shortest drains of a Kubernetes Service.
const TCP_DRAIN_MS: i64 = 8_192_000;
const UDP_DRAIN_MS: i64 = 128_000;

fn address(name: char) -> IpAddr {
    Ipv4Addr::from_bits(0x0a00_0000 | u32::from(name)).into()
}

/// A balancer with one VIP, and its committed state.
struct Service {
    balancer: Balancer,
    rings: Rings,
    drains: Drains,
    unhealthy: BTreeSet<IpAddr>,
    live: LiveBackends,
}

impl Service {
    fn new(protocol: u8) -> Service {
        let timeout = Duration::from_millis(TIMEOUT_MS.unsigned_abs());
        let balancer = Balancer {
            object: ObjectRef::default(),
            created: 0,
            nodes: NodeSelector::default(),
            interfaces: Interfaces::default(),
            addresses: vec![Ipv4Addr::new(203, 0, 113, 10).into()],
            ports: vec![VipPort { name: "one".to_owned(), protocol, port: 80, end_port: None }],
            backends: Vec::new(),
            slots: 256,
            health_check: None,
            options: BalancerOptions {
                draining: Draining { tcp: timeout, udp: timeout },
                ..BalancerOptions::default()
            },
        };
        Service {
            balancer,
            rings: Rings::new(),
            drains: Drains::new(),
            unhealthy: BTreeSet::new(),
            live: LiveBackends::default(),
        }
    }

    fn of_kubernetes(protocol: u8, serving: &str) -> Service {
        let mut service = Service::new(protocol);
        service.balancer.options.service = Some("shop".to_owned());
        service.live.serving = serving.chars().map(address).collect();
        service
    }

    fn report_no_strays(&mut self, backends: &str) -> &mut Service {
        let protocol = self.balancer.ports[0].protocol;
        self.live.without_strays = backends.chars().map(|name| (address(name), protocol)).collect();
        self
    }

    fn unsettled_slots(&self) -> usize {
        self.drains.values().flatten().map(|drain| drain.slots.len()).sum()
    }

    fn checked(mut self) -> Service {
        let (interval, timeout) = (Duration::from_secs(1), Duration::from_secs(1));
        self.balancer.health_check =
            Some(HealthCheck { port: 80, interval, timeout, rise: 1, fall: 1, probe: Probe::Tcp });
        self
    }

    /// Moves all slots to each backend in turn, 10 ms apart.
    fn moved_through(mut self, owners: &str) -> Service {
        for (now, owner) in (0..).step_by(10).zip(owners.chars()) {
            self.set(&owner.to_string(), now);
        }
        self
    }

    /// Each letter is a backend. A lower-case letter has weight 0.
    fn set(&mut self, backends: &str, now: i64) -> &mut Service {
        let backend = |name: char| Backend {
            address: address(name.to_ascii_uppercase()),
            weight: name.is_uppercase().into(),
        };
        self.balancer.backends = backends.chars().map(backend).collect();
        self.advance(now)
    }

    fn advance(&mut self, now: i64) -> &mut Service {
        (self.rings, self.drains) =
            advance(&self.rings, &self.drains, &self.balancer, &self.unhealthy, &self.live, now);
        self
    }

    fn ring(&self) -> &Ring {
        self.rings.values().next().unwrap()
    }

    fn previous(&self, slot: u32) -> &[Previous] {
        let drain = self.drains.values().flatten().find(|drain| drain.slots.contains(&slot));
        drain.map_or(&[], |drain| &drain.previous)
    }

    /// Describes the previous backends of slot 0 with their deadlines, such as `B120 A110`.
    fn list(&self) -> String {
        let name = |backend| ('A'..='Z').find(|name| address(*name) == backend).unwrap();
        let entries =
            self.previous(0).iter().map(|entry| format!("{}{}", name(entry.backend), entry.deadline));
        entries.collect::<Vec<_>>().join(" ")
    }

    /// Returns the backend that the eBPF program picks for a packet of an open connection.
    fn route(&self, connection: &Connection) -> Option<IpAddr> {
        let current = self.ring().owner(connection.slot as usize);
        let Some(last) = self.previous(connection.slot).last() else { return current };
        let is_asked = held_backends(&self.rings, &self.drains).contains(&connection.backend);
        Some(if is_asked && connection.is_recorded { connection.backend } else { last.backend })
    }
}

fn moves(protocol: u8, owners: &str) -> Service {
    Service::new(protocol).checked().moved_through(owners)
}

#[test]
fn a_tcp_slot_lists_its_previous_backends_newest_first() {
    for (owners, list) in [
        ("A", ""),
        ("AB", "A110"),
        ("ABC", "B120 A110"),
        ("ABA", "B120 A120"),
        ("ABCB", "C130 A110"),
        ("ABAC", "B120 A130"),
        ("ABCDE", "D140 C130 A110"),
    ] {
        assert_eq!(moves(TCP, owners).list(), list, "{owners}");
    }
}

#[test]
fn expired_and_unhealthy_backends_leave_at_once() {
    let mut service = moves(TCP, "ABC");
    assert_eq!(next_deadline(&service.drains, 0), Some(110));
    assert_eq!(service.advance(109).list(), "B120 A110");
    assert_eq!(service.advance(110).list(), "B120 C120");
    assert!(service.advance(120).drains.is_empty());

    let mut service = moves(TCP, "ABA");
    service.unhealthy = [address('B')].into();
    assert_eq!(service.advance(30).list(), "A120", "nodes may have chosen any backend in its place");
    service.unhealthy = [address('A')].into();
    assert_eq!(service.set("AC", 40).list(), "C140");
}

#[test]
fn a_service_drains_until_an_idle_flow_must_have_shown_itself_and_no_strays_are_left() {
    for (protocol, shortest) in [(TCP, TCP_DRAIN_MS), (UDP, UDP_DRAIN_MS)] {
        let mut service = Service::of_kubernetes(protocol, "AB");
        service.set("A", 0).set("aB", 0);
        assert_eq!(next_deadline(&service.drains, 0), Some(shortest));
        assert_eq!(service.report_no_strays("AB").advance(shortest - 1).unsettled_slots(), 256);
        assert_eq!(service.report_no_strays("B").advance(2 * shortest).unsettled_slots(), 256);
        assert!(service.report_no_strays("AB").advance(2 * shortest).drains.is_empty());
    }
}

#[test]
fn a_restarted_drain_lasts_its_whole_time_again() {
    let mut service = Service::of_kubernetes(TCP, "AB");
    service.report_no_strays("AB").set("A", 0).set("aB", 0);
    sluice_balance::rings::restart_drains(&mut service.drains);
    assert_eq!(service.advance(2 * TCP_DRAIN_MS).advance(3 * TCP_DRAIN_MS - 1).unsettled_slots(), 256);
    assert!(service.advance(3 * TCP_DRAIN_MS).drains.is_empty());
}

#[test]
fn only_without_pongs_does_the_leader_unsettle_the_slots_after_a_services_empty_ring() {
    // A Service with a health check has no pongs.
    for (has_pongs, serving, slots) in [(false, "BC", 256), (false, "C", 0), (true, "BC", 0)] {
        let mut service = Service::of_kubernetes(TCP, serving);
        if !has_pongs {
            service = service.checked();
        }
        service.set("Abc", 0).unhealthy = [address('A')].into();
        assert!(service.advance(10).ring().is_empty());
        assert_eq!(service.set("abC", 20).unsettled_slots(), slots, "{has_pongs} {serving}");
    }
}

#[test]
fn connections_that_nodes_sent_to_a_substitute_survive_the_next_plan() {
    let mut service = Service::new(TCP);
    let before = service.set("ABCD", 0).ring().clone();
    service.unhealthy = [address('A')].into();
    service.advance(10);
    for slot in (0..256).filter(|slot| before.owner(*slot as usize) == Some(address('A'))) {
        let substitute = sluice_plan::substitute(slot, ['B', 'C', 'D'].map(address));
        assert_eq!(Some(service.previous(slot)[0].backend), substitute, "slot {slot}");
    }
}

#[test]
fn a_shorter_timeout_applies_to_running_drains_and_zero_ends_them() {
    let mut service = moves(TCP, "AB");
    service.balancer.options.draining.tcp = Duration::from_millis(5);
    assert_eq!(service.advance(20).list(), "A25");
    service.balancer.options.draining.tcp = Duration::ZERO;
    assert!(service.set("C", 21).drains.is_empty());
}

#[test]
fn an_empty_ring_has_no_drains() {
    let mut service = moves(TCP, "AB");
    assert!(service.set("ab", 20).drains.is_empty());
    assert!(service.set("C", 30).drains.is_empty());
}

#[test]
fn a_resized_ring_scales_its_drains() {
    let mut service = Service::new(TCP);
    service.set("A", 0).set("AB", 10);
    let before: Vec<Vec<Previous>> = (0..256).map(|slot| service.previous(slot).to_vec()).collect();
    service.balancer.slots = 512;
    service.advance(20);
    assert!((0..512).all(|slot| service.previous(slot) == before[slot as usize % 256]));
    service.balancer.slots = 256;
    service.advance(30);
    assert!((0..256).all(|slot| service.previous(slot) == before[slot as usize]));
}

#[test]
fn a_slot_with_a_full_list_does_not_move_while_another_can() {
    let mut service = Service::new(TCP);
    service.set("AZ", 0).set("BZ", 1).set("CZ", 2).set("DZ", 3).set("D", 4);
    let full: Vec<u32> = (0..256).filter(|slot| service.previous(*slot).len() == 3).collect();
    assert_eq!(full.len(), 128);
    service.set("DE", 5);
    assert!(full.iter().all(|slot| service.ring().owner(*slot as usize) == Some(address('D'))));
}

#[test]
fn udp_slots_drain_like_tcp_slots() {
    for owners in ["AB", "ABC", "ABA", "ABCDE"] {
        assert_eq!(moves(UDP, owners).list(), moves(TCP, owners).list(), "{owners}");
    }
}

#[test]
fn beside_a_backend_without_an_agent_a_udp_slot_stays_with_its_first_backend_until_the_first_deadline() {
    let held = |owners| {
        let mut service = Service::new(UDP).checked();
        service.live.has_agentless_backend = true;
        service.moved_through(owners)
    };
    assert_eq!(held("AB").list(), "A110");
    assert_eq!(held("ABC").list(), "A110");
    assert_eq!(held("ABA").list(), "");
    assert_eq!(held("AB").set("C", 110).list(), "", "B has received no flows");
}

#[test]
fn a_udp_slot_moves_at_once_unless_its_backend_is_known_to_serve() {
    assert_eq!(Service::new(UDP).set("A", 0).set("aB", 10).list(), "A110");
    let mut unchecked = Service::new(UDP);
    unchecked.set("A", 0).set("B", 10);
    assert!(!held_backends(&unchecked.rings, &unchecked.drains).contains(&address('A')));
    for (backends, drains) in [("AB", true), ("aB", true), ("B", true), ("aB", false), ("B", false)] {
        let mut service = Service::of_kubernetes(UDP, if drains { "A" } else { "" });
        assert_eq!(!service.set("A", 0).set(backends, 10).drains.is_empty(), drains, "{backends}");
    }
}

#[test]
fn thousands_of_backends_of_another_family_share_a_ring() {
    let mut service = Service::new(TCP);
    let backend =
        |number: u128| Backend { address: IpAddr::V6((0x2001_0db8 << 96 | number).into()), weight: 1 };
    (service.balancer.backends, service.balancer.slots) = ((0..4096).map(backend).collect(), 1 << 16);
    assert_eq!(service.advance(0).ring().backends().len(), 4096);
    assert_eq!(service.rings, repair_all(&Rings::new(), &service.balancer, &BTreeSet::new()));
    service.balancer.backends.pop();
    assert_eq!(
        service.advance(1).drains.values().flatten().map(|drain| drain.slots.len()).sum::<usize>(),
        16
    );
}

#[test]
fn client_affinity_gives_all_flows_of_a_client_one_slot() {
    let service = moves(TCP, "A");
    let flow = |port| Flow {
        source: address('X'),
        source_port: port,
        destination: address('V'),
        destination_port: 80,
        protocol: TCP,
    };
    let slots = |change: fn(Flow) -> Flow| {
        (1..50).map(|port| service.ring().slot_of(&change(flow(port)))).collect::<BTreeSet<_>>()
    };
    assert!(slots(|flow| flow).len() > 1);
    assert_eq!(slots(Flow::with_client_affinity).len(), 1);
}

struct Connection {
    slot: u32,
    backend: IpAddr,
    /// It was opened while its slot was draining.
    is_recorded: bool,
    /// When its backend last lost the slot, unless it has the slot now.
    moved: Option<i64>,
}

proptest! {
    #[test]
    fn a_connection_keeps_its_backend_until_the_timeout(history in vec(("[Aa]?[Bb]?[Cc]?D?E?F?", 0i64..60), 1..12)) {
        let (mut service, mut connections, mut now) = (Service::new(TCP), Vec::<Connection>::new(), 0);
        for (backends, pause) in history.iter().filter(|(backends, _)| backends.contains(char::is_uppercase)) {
            now += pause;
            service.set(backends, now);
            connections.retain(|connection| connection.moved.is_none_or(|at| now < at + TIMEOUT_MS));
            for connection in &mut connections {
                let is_current = service.ring().owner(connection.slot as usize) == Some(connection.backend);
                connection.moved = (!is_current).then(|| connection.moved.unwrap_or(now));
                prop_assert_eq!(service.route(connection), Some(connection.backend));
            }
            for slot in (0..256).step_by(8) {
                let backend = service.ring().owner(slot as usize).unwrap();
                connections.push(Connection { slot, backend, is_recorded: !service.previous(slot).is_empty(), moved: None });
            }
            let settled = (service.rings.clone(), service.drains.clone());
            service.advance(now);
            prop_assert_eq!((&service.rings, &service.drains), (&settled.0, &settled.1));
        }
    }
}

#[test]
fn the_ports_of_a_kubernetes_service_have_equal_rings() {
    let Service { mut balancer, mut rings, unhealthy, .. } = Service::new(TCP);
    balancer.options.service = Some("web".to_owned());
    balancer.ports.push(VipPort { port: 443, ..balancer.ports[0].clone() });
    for names in ["AB", "ABC", "BCD"] {
        balancer.backends = names.chars().map(|name| Backend { address: address(name), weight: 1 }).collect();
        rings = repair_all(&rings, &balancer, &unhealthy);
        assert_matches!(Vec::from_iter(rings.values())[..], [http, https] if http == https, "{names}");
    }
}

#[test]
fn a_detour_becomes_a_drain_only_without_pongs() {
    let mut pinged = Service::of_kubernetes(TCP, "ABCD");
    pinged.live.bypassed = [address('A')].into();
    assert!(pinged.set("ABCD", 0).advance(1).drains.is_empty());

    let mut checked = Service::new(TCP).checked();
    checked.live.bypassed = [address('A')].into();
    assert_eq!(checked.set("ABCD", 0).advance(1).advance(5_000).unsettled_slots(), 64);
    assert_eq!(next_deadline(&checked.drains, 5_000), None);
    checked.live.bypassed.clear();
    assert_eq!(checked.advance(6_000).advance(6_099).unsettled_slots(), 64);
    assert!(checked.advance(6_100).drains.is_empty());
}

#[test]
fn a_backend_that_no_slot_names_stays_a_holder_until_its_deadline() {
    let mut service = moves(TCP, "ABCDE");
    let holds = |service: &Service| held_backends(&service.rings, &service.drains).contains(&address('B'));
    assert_eq!([119, 120].map(|now| holds(service.advance(now))), [true, false]);
}

#[test]
fn an_unhealthy_backend_keeps_its_connections_while_some_node_reaches_it() {
    let mut service = moves(TCP, "A");
    (service.unhealthy, service.live.disputed) = ([address('A')].into(), [address('A')].into());
    assert_eq!(service.set("AB", 10).list(), "A110");
    service.live.disputed.clear();
    assert_eq!(service.advance(20).list(), "B110");
}

fn udp_service(backends: &str) -> Service {
    let mut service = Service::of_kubernetes(UDP, backends);
    service.set(backends, 0);
    service
}

#[test]
fn a_udp_session_keeps_its_node_despite_an_objection_until_that_node_cannot_reach_a_pod() {
    let mut service = udp_service("AB");
    service.live.closed.insert(address('A'));
    assert_eq!(held_backends(&service.advance(10).advance(100_000).rings.clone(), &service.drains).len(), 2);
    service.live.serving.remove(&address('A'));
    assert!(service.advance(100_001).drains.is_empty());
}

#[test]
fn a_spare_gets_slots_only_while_all_other_backends_are_closed() {
    let mut service = udp_service("AB");
    assert_eq!(service.set("Ab", 10).ring().backends(), [address('A')]);
    service.live.closed.insert(address('A'));
    assert_eq!(service.advance(20).ring().backends(), [address('B')]);
}

#[test]
fn both_parts_of_a_split_port_range_keep_its_ring_and_its_drains() {
    let mut service = Service::of_kubernetes(TCP, "ABC");
    service.balancer.ports[0].end_port = Some(90);
    service.set("A", 0).set("AB", 10).set("ABC", 20);
    let ring = service.ring().clone();
    let drains = service.drains.values().next().unwrap().clone();
    service.balancer.ports[0].end_port = Some(84);
    service.balancer.ports.push(VipPort {
        name: "two".to_owned(),
        protocol: TCP,
        port: 86,
        end_port: Some(90),
    });
    service.advance(30);
    assert_eq!(Vec::from_iter(service.rings.values()), [&ring; 2]);
    assert_eq!(Vec::from_iter(service.drains.values()), [&drains; 2]);
}
