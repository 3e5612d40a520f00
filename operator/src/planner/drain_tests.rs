//! Tests of planning for draining backends, also with agents that cannot read the `balancing` section.

use std::net::IpAddr;
use std::sync::Arc;

use serde_json::{Value, json};
use sluice_index::{Capabilities, Desired, Node};
use sluice_plan::{BalancerPart, Schema, Section};
use sluice_policy::Tunnel;
use sluice_status::NodeRegistry;

use super::capability_tests::{ALL, OLD_KERNEL, Operator, filter, names};
use super::tests::{balancer, fleet};
use super::*;
use crate::fleet_status::backend_health;

const ONE: &str = "192.0.2.11";
const TWO: &str = "192.0.2.12";
const NO_SECTIONS: Capabilities = Capabilities { sections: Sections::NONE, ..ALL };
const RELEASE_0_2: Capabilities = Capabilities { schema: Schema::V3, ..NO_SECTIONS };
const DRAIN_MS: i64 = 15 * 60 * 1000;

fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

/// Returns an operator with these balancing nodes, and with the backend nodes `one` and `two`.
fn operator(edges: &[(&str, Capabilities)], two: Capabilities) -> Operator {
    let mut operator = Operator::default();
    for (name, capabilities) in edges {
        let labels = [("role".to_owned(), "edge".to_owned())].into();
        operator.index.set_node(name, Node { labels, capabilities: *capabilities, ..Node::default() });
    }
    for (name, address, capabilities) in [("one", ONE, ALL), ("two", TWO, two)] {
        operator
            .index
            .set_node(name, Node { addresses: [ip(address)].into(), capabilities, ..Node::default() });
    }
    let desired = Desired { synced: true, partial: true, fleet: Some(fleet()), ..Desired::default() };
    operator.index.update(Arc::new(desired));
    operator
}

fn web(backend: &str) -> Value {
    let mut web = balancer("web", "shop", "203.0.113.10");
    web["spec"]["nodeSelector"] = json!({"matchLabels": {"role": "edge"}});
    web["spec"]["backends"] = json!({"static": [{"address": backend}]});
    web
}

fn part(operator: &Operator, node: &str) -> Option<BalancerPart> {
    operator.plan_of(node)?.balancers.parts.pop()
}

#[test]
fn a_removed_backend_stays_in_the_plans_until_its_deadline() {
    let mut operator = operator(&[("edge", ALL)], NO_SECTIONS);
    operator.save(&[web(ONE)]);
    operator.save(&[web(TWO)]);
    let settings = part(&operator, "edge").unwrap().settings;
    assert_eq!((&settings.drains[0].previous, &settings.agents), (&vec![ip(ONE)], &vec![ip(ONE)]));
    assert!(part(&operator, "one").unwrap().targets.iter().any(|target| target.backend == ip(ONE)));
    assert_eq!(operator.planned.omitted_for("two"), Sections::NONE, "a backend needs no drains");
    assert_eq!(operator.planned.next_drain_deadline(), Some(DRAIN_MS));
    assert_eq!(FleetPlan::committed(Snapshot::default(), &operator.agreed).drains, operator.planned.drains);

    let hashes = operator.planned.hashes.clone();
    operator.index.set_time(DRAIN_MS - 1);
    operator.plan();
    assert_eq!(operator.planned.hashes, hashes);
    assert!(!operator.planned.has_released_backends());

    operator.index.set_time(DRAIN_MS);
    operator.plan();
    assert_eq!(operator.plan_of("edge").unwrap().schema, Schema::V3);
    assert!(operator.planned.has_released_backends());
    operator.plan();
    assert_eq!((part(&operator, "one"), operator.planned.next_drain_deadline()), (None, None));
    assert!(!operator.planned.has_released_backends());
}

#[test]
fn a_new_leader_treats_a_draining_backend_as_healthy() {
    let mut operator = operator(&[("edge", ALL)], ALL);
    for backend in [ONE, TWO] {
        let mut web = web(backend);
        web["spec"]["healthCheck"] = json!({"tcp": {"port": 80}});
        operator.save(&[web]);
    }
    let mut registry = NodeRegistry::default();
    registry.await_reconnect("edge", None, 0);
    backend_health::restore(&mut registry, &operator.agreed);
    let votes: Vec<bool> = registry.nodes()["edge"].backends.values().map(|vote| vote.healthy).collect();
    assert_eq!(votes, [true, true]);
}

#[test]
fn an_older_agent_gets_the_new_ring_without_the_drains() {
    let mut operator = operator(&[("new", ALL), ("no-sections", NO_SECTIONS), ("old", RELEASE_0_2)], ALL);
    operator.save(&[web(ONE)]);
    operator.save(&[web(TWO)]);
    assert!(operator.planned.degraded.is_empty());
    for node in ["no-sections", "old"] {
        let tables = |node| operator.plan_of(node).unwrap().balancers.tables;
        assert_eq!(tables(node), tables("new"));
        assert!(operator.planned.omitted_for(node).contains(Section::Balancing), "{node}");
    }
}

#[test]
fn a_balancer_that_needs_the_section_is_withheld_from_older_agents() {
    let mut operator = operator(&[("new", ALL), ("no-sections", NO_SECTIONS), ("old", RELEASE_0_2)], ALL);
    operator.save(&[filter("edge", "Xdp", 1), web(ONE)]);
    let mut snapshot = operator.index.snapshot();
    for chosen in snapshot.classes.values_mut().flat_map(|class| &mut class.balancers) {
        Arc::make_mut(&mut chosen.balancer).options.tunnel = Tunnel::Gue;
    }
    let uid = snapshot.balancers[0].object.uid.clone();
    operator.agreed = State::default();
    operator.plan_snapshot(snapshot);
    assert!(part(&operator, "new").unwrap().settings.is_gue);
    for (node, expected) in [("no-sections", reason::UNKNOWN_SECTION), ("old", reason::UNKNOWN_SCHEMA)] {
        assert_eq!((operator.has(node), part(&operator, node)), (names(&["edge 1"]), None));
        let (reason, message) = operator.planned.degraded[node].of_balancer(&uid).unwrap();
        assert_eq!(reason, expected);
        assert!(message.starts_with("XdpLoadBalancer/web/shop: the GUE tunnel needs "), "{message}");
        assert!(message.ends_with(": upgrade the agent, or select other nodes"), "{message}");
    }
}

#[test]
fn a_node_that_keeps_its_filters_gets_the_drains_if_it_can_read_them() {
    let old = Capabilities { tcx: false, ..RELEASE_0_2 };
    let mut operator = operator(&[("kept", OLD_KERNEL), ("old", old)], ALL);
    operator.save(&[filter("edge", "Xdp", 1), web(ONE)]);
    operator.save(&[filter("edge", "TcIngress", 1), web(TWO)]);
    for (node, drains) in [("kept", 1), ("old", 0)] {
        assert_eq!(operator.has(node), names(&["edge 1"]));
        assert_eq!(part(&operator, node).unwrap().settings.drains.len(), drains, "{node}");
        assert_eq!(operator.planned.omitted_for(node).contains(Section::Balancing), drains == 0);
    }
}

#[test]
fn a_draining_udp_slot_is_searched_only_if_every_node_and_backend_can_take_part() {
    let without_strays = Sections::ALL.filter(|section| section != Section::Strays);
    let release_0_7 = Capabilities { sections: without_strays, ..ALL };
    for (edge, next, is_searched) in [(ALL, TWO, true), (release_0_7, TWO, false), (ALL, "192.0.2.99", false)]
    {
        let mut operator = operator(&[("edge", edge)], ALL);
        for backend in [ONE, next] {
            let mut game = web(backend);
            game["spec"]["ports"][0]["protocol"] = json!("UDP");
            game["spec"]["healthCheck"] = json!({"tcp": {"port": 80}});
            operator.save(&[game]);
        }
        assert!(!operator.planned.drains.is_empty());
        assert_eq!(!part(&operator, "edge").unwrap().settings.drains.is_empty(), is_searched, "{next}");
    }
}
