//! Sharing keys, within a namespace and between namespaces.

use serde_json::{Value, json};

use super::fixture::World;

fn keyed(port: u16) -> Value {
    json!({"annotations": {"sluice.dev/sharing-key": "edge"}, "ports": [{"port": port}]})
}

fn with_groups(groups: Value) -> World {
    let mut world = World::default();
    world.add_pool("home", json!({"addresses": ["203.0.113.1-203.0.113.9"], "sharing": groups}));
    world.apply("a/ingress", keyed(80));
    world.expect("a/ingress", "[203.0.113.1] Pending");
    world.enforce();
    world
}

#[test]
fn only_the_namespaces_of_one_group_share_an_address() {
    let mut world = with_groups(json!([{"namespaces": ["a", "git"]}, {"namespaces": ["git", "zoo"]}]));
    world.apply("git/ssh", keyed(22));
    world.expect("git/ssh", "[203.0.113.1] Pending");
    world.apply("git/taken", json!({"loadBalancerIP": "203.0.113.1"}));
    world.expect("git/taken", "[] Conflict: spec.ports: 80/TCP");
    world.apply("zoo/mail", json!({"loadBalancerIP": "203.0.113.1", "ports": [{"port": 25}]}));
    world.expect("zoo/mail", "[] AddressInUse");
    world.expect("a/ingress", "[203.0.113.1] Pending");
}

#[test]
fn a_guessed_key_joins_nothing_and_names_nobody() {
    let mut world = with_groups(json!([]));
    world.apply("zoo/mail", keyed(25));
    let status = world.settle("zoo/mail");
    assert!(status.starts_with("[203.0.113.2] NotShared") && !status.contains("ingress"), "{status}");
    world.expect("a/ingress", "[203.0.113.1] Pending");

    // Another namespace may use the same key for its own Services.
    world.apply("zoo/submission", keyed(587));
    world.expect("zoo/submission", "[203.0.113.2] Pending");
    world.expect("zoo/mail", "[203.0.113.2] Pending");
}

#[test]
fn a_key_that_is_added_later_or_meets_a_taken_port_is_reported() {
    let mut world = with_groups(json!([]));
    world.apply("a/late", json!({"ports": [{"port": 22}]}));
    world.expect("a/late", "[203.0.113.2] Pending");
    world.apply("a/late", keyed(22));
    assert!(world.settle("a/late").ends_with("add the annotation sluice.dev/addresses=203.0.113.1"));
    let mut moved = keyed(22);
    moved["annotations"]["sluice.dev/addresses"] = "203.0.113.1".into();
    world.apply("a/late", moved);
    world.expect("a/late", "[203.0.113.1] Pending");

    world.apply("a/second", keyed(80));
    assert!(world.settle("a/second").contains("NotShared"));
}

#[test]
fn a_pool_with_a_webhook_gives_its_services_no_tunnel() {
    let mut world = World::default();
    world.add_pool("rented", json!({"addresses": ["203.0.113.1"], "webhook": "hetzner"}));
    world.apply("shop", json!({}));
    world.expect("shop", "[203.0.113.1] Pending");
    assert_eq!(world.balancers[0].spec.forwarding.mode, sluice_crds::ForwardingMode::None);
}
