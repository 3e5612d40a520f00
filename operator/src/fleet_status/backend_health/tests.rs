//! Tests of backend health voting, including unreachable nodes and leader changes.

use std::sync::Arc;

use sluice_balance::rings::repair_all;
use sluice_index::ClassBalancer;
use sluice_plan::Hash;
use sluice_policy::{Backend, HealthCheck, Interfaces, NodeSelector, ObjectRef, VipPort};
use sluice_proto::v1::{
    Hello, InterfaceState, PolicyVerdict, Report, ResourceVerdict, ServiceState, ServiceStates, VerdictStage,
    Verdicts,
};

use super::*;

const UID: &str = "uid-of-web";
const ONE: &str = "192.0.2.11";
const OTHER: &str = "192.0.2.12";
const V6: &str = "2001:db8::11";

fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

pub fn balancer(checked: bool) -> Balancer {
    let second = std::time::Duration::from_secs(1);
    let check = HealthCheck {
        port: 80,
        interval: second,
        timeout: second,
        rise: 2,
        fall: 3,
        probe: Default::default(),
    };
    Balancer {
        object: ObjectRef { uid: UID.to_owned(), ..ObjectRef::default() },
        created: 1,
        nodes: NodeSelector::default(),
        interfaces: Interfaces::default(),
        addresses: vec![ip("203.0.113.10"), ip("2001:db8:f::10")],
        ports: vec![VipPort { name: "http".to_owned(), protocol: 6, port: 80, end_port: None }],
        backends: [ONE, OTHER, V6].map(|address| Backend { address: ip(address), weight: 1 }).into(),
        slots: 256,
        health_check: checked.then_some(check),
        options: sluice_policy::BalancerOptions { is_unchecked: !checked, ..Default::default() },
    }
}

/// Returns a snapshot of one class. If `balances` is false, its nodes only host a backend.
fn snapshot(balancer: Balancer, balances: bool, nodes: &[&str]) -> Snapshot {
    let chosen = ClassBalancer { balancer: Arc::new(balancer), balances, hands_over: false };
    let nodes: BTreeSet<String> = nodes.iter().map(|node| (*node).to_owned()).collect();
    let node_class = nodes.iter().map(|node| (node.clone(), "class".to_owned())).collect();
    let class = Class { balancers: vec![chosen], nodes, ..Class::default() };
    Snapshot { classes: [("class".to_owned(), class)].into(), node_class, ..Snapshot::default() }
}

fn word(backend: &str, healthy: bool) -> BackendHealth {
    BackendHealth {
        policy_uid: UID.to_owned(),
        address: backend.to_owned(),
        healthy,
        detail: if healthy { "" } else { "refused" }.to_owned(),
    }
}

fn say(registry: &mut NodeRegistry, node: &str, words: &[BackendHealth], now: Monotonic) {
    registry.connected(node, &Hello::default(), now);
    registry.report(node, &Report { backends: words.to_vec(), ..Report::default() }, now);
}

/// Returns a registry with each node's vote on the backend `ONE`. All nodes report `OTHER` as healthy.
fn book(words: &[(&str, bool)]) -> NodeRegistry {
    let mut registry = NodeRegistry::default();
    for (node, healthy) in words {
        say(&mut registry, node, &[word(ONE, *healthy), word(OTHER, true)], Monotonic(0));
    }
    registry
}

fn unhealthy(snapshot: &Snapshot, registry: &NodeRegistry, now: Monotonic) -> Vec<IpAddr> {
    unhealthy_beside(&AllRings::new(), snapshot, registry, now)
}

/// Returns the unhealthy backends, given these committed rings.
fn unhealthy_beside(
    rings: &AllRings,
    snapshot: &Snapshot,
    registry: &NodeRegistry,
    now: Monotonic,
) -> Vec<IpAddr> {
    HealthVotes::count(snapshot, rings, registry, now).unhealthy.into_values().flatten().collect()
}

#[test]
fn half_of_the_checking_nodes_take_a_backend_out() {
    let nodes = ["a", "b", "c", "d"];
    let count = |down: usize| {
        let words: Vec<_> = (0..).zip(nodes).map(|(index, node)| (node, index >= down)).collect();
        HealthVotes::count(
            &snapshot(balancer(true), true, &nodes),
            &AllRings::new(),
            &book(&words),
            Monotonic(0),
        )
    };
    assert!(count(1).unhealthy.is_empty());
    assert_eq!(count(2).unhealthy, [(UID.to_owned(), [ip(ONE)].into())].into());
    assert_eq!(count(2).of(UID, ip(ONE)), Some((false, "refused".to_owned())));
    assert_eq!(count(0).of(UID, ip(ONE)), Some((true, String::new())));
}

#[test]
fn a_node_that_reaches_no_backend_does_not_remove_any() {
    let snapshot = snapshot(balancer(true), true, &["lost", "edge"]);
    let all = |healthy| [ONE, OTHER, V6].map(|backend| word(backend, healthy));
    let mut registry = NodeRegistry::default();
    say(&mut registry, "lost", &all(false), Monotonic(0));
    say(&mut registry, "edge", &all(true), Monotonic(0));
    assert!(unhealthy(&snapshot, &registry, Monotonic(0)).is_empty());
    say(&mut registry, "edge", &[word(ONE, false)], Monotonic(0));
    assert_eq!(unhealthy(&snapshot, &registry, Monotonic(0)), [ip(ONE)], "no node reaches it");
    say(&mut registry, "edge", &[word(OTHER, false)], Monotonic(0));
    assert_eq!(unhealthy(&snapshot, &registry, Monotonic(0)), [ip(ONE), ip(OTHER)], "families are separate");
}

#[test]
fn a_backend_that_is_added_waits_for_its_first_passed_check_while_another_is_healthy() {
    let snapshot = snapshot(balancer(true), true, &["a"]);
    let rings = |without: &[&str]| -> AllRings {
        let without = without.iter().map(|backend| ip(backend)).collect();
        [(UID.to_owned(), repair_all(&Rings::new(), &balancer(true), &without))].into()
    };
    let out = |rings: &AllRings, words: &[BackendHealth]| {
        let mut registry = NodeRegistry::default();
        say(&mut registry, "a", words, Monotonic(0));
        unhealthy_beside(rings, &snapshot, &registry, Monotonic(0))
    };
    let added = rings(&[ONE]);
    assert_eq!(out(&added, &[word(OTHER, true)]), [ip(ONE)]);
    assert!(out(&added, &[word(OTHER, true), word(ONE, true)]).is_empty());
    assert_eq!(out(&added, &[word(OTHER, false)]), [ip(OTHER)], "nothing else is left to try");
    for known in [rings(&[]), AllRings::new()] {
        assert!(out(&known, &[word(OTHER, true)]).is_empty(), "in use, or the balancer is new");
    }
    let mut registry = NodeRegistry::default();
    say(&mut registry, "a", &[word(OTHER, true)], Monotonic(0));
    let said = HealthVotes::count(&snapshot, &added, &registry, Monotonic(0)).of(UID, ip(ONE));
    assert_eq!(said, Some((false, "no node has reached it yet".to_owned())));
}

/// The node may never have checked that backend, because it rejected the plan that contains it.
#[test]
fn a_restored_vote_is_dropped_unless_the_node_repeats_it() {
    let mut registry = NodeRegistry::default();
    registry.await_reconnect("a", None, Monotonic(0));
    registry.restore_backend_health("a", &[BackendHealth { detail: String::new(), ..word(ONE, false) }]);
    say(&mut registry, "a", &[word(OTHER, true)], Monotonic(1));
    let words: Vec<&str> =
        registry.nodes()["a"].backends.keys().map(|(_, backend)| backend.as_str()).collect();
    assert_eq!(words, [OTHER]);
}

#[test]
fn an_address_is_served_by_weighted_backends_of_its_family() {
    let mut balancer = balancer(true);
    let unserved_without = |balancer: &Balancer, unhealthy: &[&str]| {
        let unhealthy = unhealthy.iter().map(|backend| ip(backend)).collect();
        unserved(&repair_all(&Rings::new(), balancer, &unhealthy))
    };
    assert!(unserved_without(&balancer, &[ONE]).is_empty());
    assert_eq!(unserved_without(&balancer, &[V6]), ["[2001:db8:f::10]:80/TCP"]);
    balancer.backends[0].weight = 0;
    assert_eq!(unserved_without(&balancer, &[OTHER]), ["203.0.113.10:80/TCP"]);
}

#[test]
fn a_removed_check_marks_no_backend_unhealthy() {
    let (snapshot, book) = (snapshot(balancer(false), true, &["a"]), book(&[("a", false)]));
    let votes = HealthVotes::count(&snapshot, &AllRings::new(), &book, Monotonic(0));
    assert!(votes.unhealthy.is_empty());
    assert_eq!(votes.of(UID, ip(ONE)), None);
}

#[test]
fn a_check_that_is_added_again_starts_without_old_votes() {
    let mut book = book(&[("a", false)]);
    let with_check = snapshot(balancer(true), true, &["a"]);
    let mut confirm = |snapshot: &Snapshot, plan: &[u8]| {
        let plan = Hash::of(plan);
        let fleet_plan = FleetPlan {
            snapshot: snapshot.clone(),
            hashes: [("class".into(), plan)].into(),
            node_class: [("a".to_owned(), "class".into())].into(),
            ..FleetPlan::default()
        };
        let verdict = ResourceVerdict {
            key: "plan".into(),
            hash: plan.0.to_vec(),
            stage: VerdictStage::Programmed.into(),
            ..ResourceVerdict::default()
        };
        book.verdicts("a", &Verdicts { resources: vec![verdict], ..Verdicts::default() }, Monotonic(0));
        forget_removed_checks(&mut book, &fleet_plan, "a");
        unhealthy(&with_check, &book, Monotonic(0))
    };
    assert_eq!(confirm(&with_check, b"with"), [ip(ONE)]);
    assert!(confirm(&snapshot(balancer(false), true, &["a"]), b"without").is_empty());
}

#[test]
fn a_node_that_no_longer_balances_has_no_vote() {
    let snapshot = snapshot(balancer(true), false, &["a"]);
    assert!(unhealthy(&snapshot, &book(&[("a", false)]), Monotonic(0)).is_empty());
}

/// The first node to report may be one that is partitioned itself.
#[test]
fn a_new_leader_starts_from_the_committed_backend_health() {
    let snapshot = snapshot(balancer(true), true, &["a", "b", "c"]);
    for was_healthy in [true, false] {
        let mut registry = NodeRegistry::default();
        for node in ["a", "b", "c"] {
            registry.await_reconnect(node, None, Monotonic(0));
            registry.restore_backend_health(node, &[word(ONE, was_healthy), word(OTHER, true)]);
        }
        let is_out_at = |registry: &NodeRegistry, now| !unhealthy(&snapshot, registry, now).is_empty();
        let is_out = |registry: &NodeRegistry| is_out_at(registry, Monotonic(1));
        assert_eq!(is_out(&registry), !was_healthy);
        say(&mut registry, "a", &[word(ONE, !was_healthy)], Monotonic(1));
        assert_eq!(is_out(&registry), !was_healthy, "one of three is not enough");
        assert_eq!(
            is_out_at(&registry, Monotonic(60_000)),
            was_healthy,
            "the other nodes have not reconnected"
        );
    }
}

#[test]
fn an_unreachable_nodes_vote_counts_only_without_other_votes() {
    let snapshot = snapshot(balancer(true), true, &["a", "b"]);
    let mut silent = book(&[("a", false)]);
    silent.disconnected("a", Monotonic(1));
    assert_eq!(unhealthy(&snapshot, &silent, Monotonic(1)), [ip(ONE)], "its last vote counts");
    let mut one_silent = book(&[("a", false), ("b", true)]);
    one_silent.disconnected("a", Monotonic(1));
    assert!(unhealthy(&snapshot, &one_silent, Monotonic(1)).is_empty());
}

#[test]
fn a_service_is_checked_and_so_is_a_backend_that_has_left_it() {
    let mut service = balancer(false);
    service.options.service = Some("web".to_owned());
    service.backends.remove(0);
    let mut snapshot = snapshot(service, true, &["a"]);
    assert!(unhealthy(&snapshot, &book(&[("a", false)]), Monotonic(0)).is_empty());
    snapshot.leaving_backends = [(UID.to_owned(), [ip(ONE)].into())].into();
    assert_eq!(unhealthy(&snapshot, &book(&[("a", false)]), Monotonic(0)), [ip(ONE)]);
    assert!(unhealthy(&snapshot, &book(&[("a", true)]), Monotonic(0)).is_empty());
}

#[test]
fn backends_of_both_families_that_serve_one_vip_share_a_quorum() {
    let mut mixed = balancer(true);
    mixed.addresses.pop();
    let mut registry = NodeRegistry::default();
    for (node, reaches_v6) in [("a", true), ("b", false)] {
        say(&mut registry, node, &[word(ONE, true), word(OTHER, true), word(V6, reaches_v6)], Monotonic(0));
    }
    assert!(unhealthy(&snapshot(balancer(true), true, &["a", "b"]), &registry, Monotonic(0)).is_empty());
    assert_eq!(unhealthy(&snapshot(mixed, true, &["a", "b"]), &registry, Monotonic(0)), [ip(V6)]);
}

/// Returns a snapshot of an unchecked balancer whose backend `ONE` is the node `host`.
fn with_backend_node() -> Snapshot {
    Snapshot {
        balancers: vec![Arc::new(balancer(false))],
        backend_nodes: [(ip(ONE), vec!["host".to_owned()])].into(),
        ..snapshot(balancer(false), true, &["a"])
    }
}

#[test]
fn a_backend_whose_node_runs_the_balancer_on_no_interface_is_unhealthy() {
    let health = |interfaces: usize| {
        let verdict = PolicyVerdict {
            uid: UID.to_owned(),
            stage: VerdictStage::Rejected.into(),
            reason: "InterfaceMissing".to_owned(),
            detail: "no eth1".to_owned(),
            interfaces: vec![InterfaceState::default(); interfaces],
            ..PolicyVerdict::default()
        };
        let plan = ResourceVerdict {
            key: "plan".into(),
            hash: Hash::of(b"plan").0.to_vec(),
            stage: VerdictStage::Programmed.into(),
            policies: vec![verdict],
            ..ResourceVerdict::default()
        };
        let mut registry = book(&[("host", true)]);
        registry.verdicts("host", &Verdicts { resources: vec![plan], ..Verdicts::default() }, Monotonic(0));
        let votes = HealthVotes::count(&with_backend_node(), &AllRings::new(), &registry, Monotonic(0));
        (votes.unhealthy.len(), votes.of(UID, ip(ONE)))
    };
    let message = "node host rejected the load balancer: InterfaceMissing: no eth1".to_owned();
    assert_eq!(health(0), (1, Some((false, message))));
    assert_eq!(health(1), (0, None));
}

#[test]
fn a_new_leader_gives_no_slots_to_a_backend_before_its_node_reports() {
    let rings = |without: &[IpAddr]| -> AllRings {
        [(UID.to_owned(), repair_all(&Rings::new(), &balancer(false), &without.iter().copied().collect()))]
            .into()
    };
    let mut registry = NodeRegistry::default();
    registry.await_reconnect("host", None, Monotonic(0));
    let out = |rings: &AllRings, now| unhealthy_beside(rings, &with_backend_node(), &registry, now);
    assert_eq!(out(&rings(&[ip(ONE)]), Monotonic(1)), [ip(ONE)]);
    assert!(out(&rings(&[]), Monotonic(1)).is_empty());
    assert!(out(&rings(&[ip(ONE)]), Monotonic(60_000)).is_empty(), "the node is not coming back");
    let draining =
        Snapshot { held_backends: [(UID.to_owned(), [ip(ONE)].into())].into(), ..with_backend_node() };
    assert!(
        unhealthy_beside(&rings(&[ip(ONE)]), &draining, &registry, Monotonic(1)).is_empty(),
        "its drains must survive"
    );
}

#[test]
fn a_backend_that_has_replaced_all_others_does_not_wait_for_its_node() {
    let mut registry = NodeRegistry::default();
    registry.await_reconnect("host", None, Monotonic(0));
    let mut replaced = balancer(false);
    replaced.backends.iter_mut().for_each(|backend| backend.weight = (backend.address != ip(OTHER)).into());
    let snapshot = Snapshot { balancers: vec![Arc::new(replaced)], ..with_backend_node() };
    let out = |unused: &[&str]| {
        let rings = repair_all(&Rings::new(), &balancer(false), &unused.iter().map(|one| ip(one)).collect());
        unhealthy_beside(&[(UID.to_owned(), rings)].into(), &snapshot, &registry, Monotonic(1))
    };
    assert!(out(&[ONE]).is_empty(), "an empty ring would lose the open connections");
    assert_eq!(out(&[ONE, OTHER, V6]), [ip(ONE)], "the rings are empty already");
}

#[test]
fn backends_that_only_their_own_nodes_reach_are_reported_as_failing() {
    let snapshot = snapshot(balancer(true), true, &["one", "other"]);
    let failing = |registry: &NodeRegistry| {
        HealthVotes::count(&snapshot, &AllRings::default(), registry, Monotonic(0))
            .failing_in_use(&balancer(true))
    };
    let mut registry = NodeRegistry::default();
    say(&mut registry, "one", &[word(ONE, true), word(OTHER, false)], Monotonic(0));
    say(&mut registry, "other", &[word(ONE, false), word(OTHER, true)], Monotonic(0));
    assert_eq!(failing(&registry).unwrap(), "1 of 2 nodes cannot reach backend 192.0.2.11: refused");
    say(&mut registry, "other", &[word(ONE, true), word(OTHER, true)], Monotonic(0));
    assert_eq!(failing(&registry), None, "the failing backend is out");
}

#[test]
fn a_service_awaits_the_first_check_of_a_returned_node_only_if_it_is_new() {
    for (loaded_at, is_awaited) in [(0, false), (11_000, true)] {
        let (mut registry, stage) = (book(&[("a", true)]), VerdictStage::Programmed.into());
        let policies = vec![PolicyVerdict { uid: UID.to_owned(), stage, ..PolicyVerdict::default() }];
        let plan =
            ResourceVerdict { key: "plan".into(), hash: vec![0; 32], stage, policies, ..Default::default() };
        registry.verdicts(
            "a",
            &Verdicts { resources: vec![plan], ..Verdicts::default() },
            Monotonic(loaded_at),
        );
        registry.connected("b", &Hello::default(), Monotonic(0));
        registry.disconnected("b", Monotonic(0));
        registry.connected("b", &Hello::default(), Monotonic(10_000));
        let state = ServiceState { policy_uid: UID.to_owned(), is_checking: true, ..ServiceState::default() };
        let services = Some(ServiceStates { services: vec![state], ..ServiceStates::default() });
        registry.report("b", &Report { services, ..Report::default() }, Monotonic(12_000));
        let votes = HealthVotes::count(
            &snapshot(balancer(true), true, &["a", "b"]),
            &AllRings::new(),
            &registry,
            Monotonic(12_000),
        );
        assert_eq!(votes.awaits_first_check(UID), is_awaited);
    }
}
