//! Tests Services with more ports than a load balancer has entries.

use serde_json::{Value, json};
use sluice_crds::ServicePort;
use sluice_index::ServiceKey;

use super::POOL;
use super::fixture::World;

fn ports(protocol: &str, numbers: impl IntoIterator<Item = u16>) -> Vec<Value> {
    let port = |number| json!({"name": format!("{}{number}", protocol.to_lowercase()), "protocol": protocol, "port": number});
    numbers.into_iter().map(port).collect()
}

/// Returns each entry of the Service's balancer as `NAME`, or as `NAME-LAST` if it is a range.
fn entries(world: &mut World, name: &str) -> Vec<String> {
    world.expect(name, "[203.0.113.1] Pending");
    let service = Some(ServiceKey::new("web", name));
    let balancer = world.balancers.iter().find(|balancer| ServiceKey::named_by(balancer) == service).unwrap();
    let describe = |entry: &ServicePort| match entry.end_port {
        Some(last) => format!("{}-{last}", entry.name),
        None => entry.name.clone(),
    };
    balancer.spec.ports.iter().map(describe).collect()
}

fn apply(world: &mut World, listed: Vec<Value>) -> Vec<String> {
    world.apply("media", json!({"ports": listed}));
    entries(world, "media")
}

fn single_entries(numbers: impl IntoIterator<Item = u16>) -> Vec<String> {
    numbers.into_iter().map(|number| format!("udp{number}")).collect()
}

#[test]
fn consecutive_ports_of_one_protocol_become_a_range_in_any_order() {
    let listed = [
        ports("TCP", [443, 11_000]),
        ports("UDP", (10_000..11_000).rev()),
        ports("TCP", [65_535, 10_001, 65_534, 10_000]),
    ];
    let expected = ["tcp443", "tcp11000", "udp10000-10999", "tcp65534-65535", "tcp10000-10001"];
    assert_eq!(apply(&mut World::with_pool(&[POOL]), listed.concat()), expected);
}

/// Release 0.7.0 wrote these entries, so an upgrade keeps every ring and counter.
#[test]
fn ports_that_fit_keep_one_entry_each_in_the_services_order() {
    let numbers = (1..=64).rev();
    assert_eq!(apply(&mut World::with_pool(&[POOL]), ports("UDP", numbers.clone())), single_entries(numbers));
}

#[test]
fn a_service_that_outgrows_the_limit_keeps_its_entries() {
    let mut world = World::with_pool(&[POOL]);
    apply(&mut world, ports("UDP", 100..=102));
    assert_eq!(apply(&mut world, ports("UDP", 1..=999)), ["udp1-99", "udp100", "udp101", "udp102-999"]);
}

#[test]
fn a_range_is_not_split_when_the_service_shrinks() {
    let mut world = World::with_pool(&[POOL]);
    apply(&mut world, ports("UDP", 1..=100));
    assert_eq!(apply(&mut world, ports("UDP", 1..=10)), ["udp1-10"]);
    assert_eq!(apply(&mut world, ports("UDP", [1, 2, 4, 5])), ["udp1-2", "udp4-5"]);
}

#[test]
fn existing_entries_are_merged_if_nothing_else_makes_room() {
    let mut world = World::with_pool(&[POOL]);
    apply(&mut world, ports("UDP", 1..=64));
    assert_eq!(apply(&mut world, [ports("UDP", 1..=64), ports("TCP", [80])].concat()), ["udp1-64", "tcp80"]);
}

#[test]
fn too_many_ranges_are_rejected_and_the_last_balancer_stays() {
    let mut world = World::with_pool(&[POOL]);
    let pairs = |count: u16| ports("UDP", (1..=count).flat_map(|pair| [3 * pair, 3 * pair + 1]));
    assert_eq!(apply(&mut world, pairs(64)).len(), 64);
    world.apply("media", json!({"ports": pairs(65)}));
    let status = "[203.0.113.1] Invalid: spec.ports: has 65 separate ports or ranges of consecutive ports, and the limit is 64";
    world.expect("media", status);
    assert_eq!(world.balancers[0].spec.ports.len(), 64);
}

#[test]
fn a_service_on_a_shared_address_merges_its_ports_and_leaves_the_others_alone() {
    let mut world = World::with_pool(&[POOL]);
    let sharing =
        |numbers| json!({"annotations": {"sluice.dev/sharing-key": "media"}, "ports": ports("UDP", numbers)});
    world.apply("older", sharing(1..=50));
    world.settle("older");
    world.enforce();
    world.apply("newer", sharing(51..=100));
    assert_eq!(entries(&mut world, "newer"), ["udp51-100"]);
    assert_eq!(entries(&mut world, "older"), single_entries(1..=50));

    world.apply("overlapping", sharing(70..=70));
    world.expect("overlapping", "[203.0.113.2] NotShared");
}

#[test]
fn the_condition_says_that_a_range_has_one_capacity() {
    let mut world = World::with_pool(&[POOL]);
    let spec = serde_json::from_value(json!({"interfaces": {"defaultRoute": true}})).unwrap();
    let protection = sluice_admit::admit_protection(&sluice_crds::XdpProtection::new("edge", spec));
    world.protections.push(protection.unwrap());
    let annotations = json!({"sluice.dev/new-flows-per-second": "500"});
    world.apply("media", json!({"annotations": annotations, "ports": ports("UDP", 1..=100)}));
    let status = world.settle("media");
    assert!(status.contains("limit each port or range of consecutive ports to 500 new flows"), "{status}");
}
