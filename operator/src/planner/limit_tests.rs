//! Tests that an object which exceeds the limits of some nodes stays active on the others.

use std::assert_matches;
use std::sync::Arc;

use serde_json::{Value, json};
use sluice_index::{Desired, Node};

use super::capability_tests::{ALL, Operator, filter, names, set, uses_set};
use super::tests::{balancer, fleet};

/// Returns an operator with the nodes `free` and `full`.
fn operator() -> Operator {
    let mut operator = Operator::with(&[("free", ALL)]);
    let labels = [("role".to_owned(), "full".to_owned())].into();
    operator.index.set_node("full", Node { labels, capabilities: ALL, ..Node::default() });
    operator
}

fn for_full(mut object: Value) -> Value {
    object["spec"]["nodeSelector"] = json!({"matchLabels": {"role": "full"}});
    object
}

#[test]
fn a_filter_that_is_active_on_some_nodes_survives_the_deletion_of_its_set() {
    let mut operator = operator();
    let mut objects: Vec<Value> =
        (0..64).map(|number| for_full(filter(&format!("f-{number:02}"), "Xdp", 1))).collect();
    objects.extend([uses_set("x", "bad"), set("bad", 1, 0)]);
    operator.save(&objects);
    assert_eq!(operator.has("full").expect("a plan").len(), 64);
    assert_eq!(operator.has("free"), names(&["x 1"]));
    objects.pop();
    operator.save(&objects);
    assert_eq!(operator.has("free"), names(&["x 1"]), "the node must not be unfiltered");
}

#[test]
fn a_balancer_that_is_active_on_some_nodes_survives_a_rejected_claim() {
    let mut operator = operator();
    let fleet = Some(fleet());
    operator.index.update(Arc::new(Desired { synced: true, partial: true, fleet, ..Desired::default() }));
    // 8 addresses with 16 ports and 190 backends take 24,456 of a node's 24,576 counters. The rules leave too few for `shop`.
    let rules = for_full(filter("rules", "Xdp", 119));
    let mut large = for_full(balancer("web", "large", "203.0.113.11"));
    let port = |port| json!({"name": format!("p{port}"), "protocol": "TCP", "port": port});
    large["spec"]["addresses"] = (11..19).map(|host| format!("203.0.113.{host}")).collect();
    large["spec"]["ports"] = (1..17).map(port).collect();
    large["spec"]["backends"]["static"] =
        (1..191).map(|host| json!({"address": format!("192.0.2.{host}")})).collect();
    let balances = |operator: &Operator, node: &str| -> Vec<String> {
        let parts = operator.plan_of(node).expect("a plan").balancers.parts;
        parts.into_iter().map(|part| part.policy.name).collect()
    };
    // The second address is in no pool.
    for address in ["203.0.113.10", "198.51.100.1"] {
        operator.save(&[rules.clone(), large.clone(), balancer("web", "shop", address)]);
        assert_eq!(balances(&operator, "full"), ["large"]);
        assert_eq!(balances(&operator, "free"), ["shop"], "{address}");
    }
}

#[test]
fn an_edit_that_exceeds_a_limit_affects_only_its_own_balancer() {
    let mut operator = operator();
    let fleet = Some(fleet());
    operator.index.update(Arc::new(Desired { synced: true, partial: true, fleet, ..Desired::default() }));
    let mut greedy = balancer("web", "greedy", "203.0.113.11");
    let shop = balancer("web", "shop", "203.0.113.10");
    operator.save(&[greedy.clone()]);
    operator.save(&[greedy.clone(), shop.clone()]);
    // 64 rings of the default size take all of a node's slots.
    greedy["spec"]["hashing"] = json!({"slots": 65536});
    greedy["spec"]["ports"] =
        (1..65).map(|port| json!({"name": format!("p{port}"), "protocol": "TCP", "port": port})).collect();
    operator.save(&[greedy, shop, filter("block", "Xdp", 1)]);
    assert_eq!(operator.has("free"), names(&["block 1"]));
    let parts = operator.plan_of("free").expect("a plan").balancers.parts;
    let versions: Vec<_> =
        parts.iter().map(|part| (part.policy.name.as_str(), part.policy.generation)).collect();
    assert_eq!(versions, [("greedy", 1), ("shop", 1)]);
    let rejections: Vec<_> = operator.planned.rejections.values().collect();
    assert_matches!(rejections[..], [problem] if problem.message.contains("web/greedy: brings the node to"));
}
