//! Tests of planning for draining backends.

use std::net::IpAddr;
use std::sync::Arc;

use serde_json::{Value, json};
use sluice_index::{Capabilities, Desired, Monotonic, Node};
use sluice_plan::BalancerPart;
use sluice_status::NodeRegistry;

use super::capability_tests::{ALL, OLD_KERNEL, Operator, filter, names};
use super::tests::{balancer, fleet};
use super::*;
use crate::fleet_status::backend_health;

const ONE: &str = "192.0.2.11";
const TWO: &str = "192.0.2.12";
const DRAIN_MS: i64 = 10 * 60 * 1000;

fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

/// Returns an operator with these balancing nodes, and with the backend nodes `one` and `two`.
fn operator(edges: &[(&str, Capabilities)]) -> Operator {
    let mut operator = Operator::default();
    for (name, capabilities) in edges {
        let labels = [("role".to_owned(), "edge".to_owned())].into();
        operator.index.set_node(name, Node { labels, capabilities: *capabilities, ..Node::default() });
    }
    for (name, address) in [("one", ONE), ("two", TWO)] {
        operator
            .index
            .set_node(name, Node { addresses: [ip(address)].into(), capabilities: ALL, ..Node::default() });
    }
    let desired = Desired { synced: true, partial: true, fleet: Some(fleet()), ..Desired::default() };
    operator.index.update(Arc::new(desired));
    operator
}

fn web(backend: &str) -> Value {
    let mut web = balancer("web", "shop", "203.0.113.10");
    web["spec"]["nodeSelector"] = json!({"matchLabels": {"role": "edge"}});
    web["spec"]["backends"] = json!({"static": [{"address": backend}]});
    web["spec"]["draining"] = json!({"tcpTimeout": "10m"});
    web
}

fn part(operator: &Operator, node: &str) -> Option<BalancerPart> {
    operator.plan_of(node)?.balancers.parts.pop()
}

#[test]
fn a_removed_backend_stays_in_the_plans_until_its_deadline() {
    let mut operator = operator(&[("edge", ALL)]);
    operator.save(&[web(ONE)]);
    operator.save(&[web(TWO)]);
    let settings = part(&operator, "edge").unwrap().settings;
    assert_eq!((&settings.drains[0].previous, &settings.agents), (&vec![ip(ONE)], &vec![ip(ONE), ip(TWO)]));
    assert!(part(&operator, "one").unwrap().targets.iter().any(|target| target.backend == ip(ONE)));
    assert_eq!(operator.planned.next_drain_deadline(), Some(DRAIN_MS));
    assert_eq!(FleetPlan::committed(Snapshot::default(), &operator.agreed).drains, operator.planned.drains);

    let hashes = operator.planned.hashes.clone();
    operator.index.set_time(DRAIN_MS - 1);
    operator.plan();
    assert_eq!(operator.planned.hashes, hashes);
    assert!(!operator.planned.has_released_backends());

    operator.index.set_time(DRAIN_MS);
    operator.plan();
    assert_eq!(part(&operator, "edge").unwrap().settings.drains, []);
    assert!(operator.planned.has_released_backends());
    operator.plan();
    assert_eq!((part(&operator, "one"), operator.planned.next_drain_deadline()), (None, None));
    assert!(!operator.planned.has_released_backends());
}

#[test]
fn a_new_leader_treats_a_draining_backend_as_healthy() {
    let mut operator = operator(&[("edge", ALL)]);
    for backend in [ONE, TWO] {
        let mut web = web(backend);
        web["spec"]["healthCheck"] = json!({"tcp": {"port": 80}});
        operator.save(&[web]);
    }
    let mut registry = NodeRegistry::default();
    registry.await_reconnect("edge", None, Monotonic(0));
    backend_health::restore(&mut registry, &operator.agreed);
    let votes: Vec<bool> = registry.nodes()["edge"].backends.values().map(|vote| vote.healthy).collect();
    assert_eq!(votes, [true, true]);
}

#[test]
fn a_node_that_keeps_its_filters_gets_the_drains() {
    let mut operator = operator(&[("kept", OLD_KERNEL)]);
    operator.save(&[filter("edge", "Xdp", 1), web(ONE)]);
    operator.save(&[filter("edge", "TcIngress", 1), web(TWO)]);
    assert_eq!(operator.has("kept"), names(&["edge 1"]));
    assert_eq!(part(&operator, "kept").unwrap().settings.drains.len(), 1);
}

#[test]
fn a_draining_udp_slot_is_searched_only_if_every_backend_has_an_agent() {
    for (next, is_searched) in [(TWO, true), ("192.0.2.99", false)] {
        let mut operator = operator(&[("edge", ALL)]);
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
