use serde_json::json;

use super::fixture::World;

fn world() -> World {
    let mut world = World::default();
    let selectors = json!([{"matchLabels": {"tier": "gold"}}]);
    world.add_pool("gold", json!({"addresses": ["192.0.2.9"], "serviceSelectors": selectors}));
    world.add_pool(
        "rare",
        json!({"addresses": ["198.51.100.0/30"], "autoAssign": false, "interfaces": {"names": ["eth1"]}}),
    );
    world.add_pool("lan", json!({"addresses": ["203.0.113.10-203.0.113.20"]}));
    world
}

#[test]
fn labels_and_annotations_choose_the_pool() {
    for (annotations, tier, expected) in [
        (json!({}), "", "[203.0.113.10] Pending"),
        (json!({}), "gold", "[192.0.2.9] Pending"),
        (json!({"sluice.dev/pool": "rare"}), "gold", "[198.51.100.1] Pending"),
        (json!({"metallb.universe.tf/address-pool": "rare"}), "", "[198.51.100.1] Pending"),
        (json!({"metallb.io/address-pool": "rare", "sluice.dev/pool": "lan"}), "", "[203.0.113.10] Pending"),
        (json!({"metallb.io/loadBalancerIPs": "198.51.100.3"}), "", "[198.51.100.3] Pending"),
        (json!({"kube-vip.io/loadbalancerIPs": "203.0.113.15"}), "", "[203.0.113.15] Pending"),
        (json!({"lbipam.cilium.io/ips": "203.0.113.16"}), "", "[203.0.113.16] Pending"),
        (json!({"io.cilium/lb-ipam-ips": "203.0.113.17"}), "", "[203.0.113.17] Pending"),
        (
            json!({"lbipam.cilium.io/ips": "203.0.113.16", "sluice.dev/addresses": ""}),
            "",
            "[203.0.113.10] Pending",
        ),
        (json!({"kube-vip.io/loadbalancerIPs": "0.0.0.0"}), "", "[] "),
        (json!({"sluice.dev/pool": "gold"}), "", "[] NoAddressPool: annotation sluice.dev/pool: pool gold"),
        (json!({"metallb.io/address-pool": "x"}), "", "[] NoAddressPool: annotation metallb.io/address-pool"),
        (json!({"sluice.dev/addresses": "192.0.2.9"}), "", "[] AddressNotGranted"),
        (json!({"sluice.dev/addresses": "203.0.113.10", "sluice.dev/pool": "rare"}), "", "[] Invalid"),
    ] {
        let mut world = world();
        world.apply("shop", json!({"annotations": annotations, "labels": {"tier": tier}}));
        world.expect("shop", expected);
    }
}

#[test]
fn only_a_valid_request_moves_a_service() {
    let mut world = world();
    world.apply("shop", json!({"labels": {"tier": "gold"}}));
    world.settle("shop");
    for (pool, expected) in [
        ("", "[192.0.2.9] Pending"),
        ("typo", "[192.0.2.9] NoAddressPool"),
        ("rare", "[198.51.100.1] Pending"),
    ] {
        world.apply("shop", json!({"annotations": {"sluice.dev/pool": pool}}));
        world.expect("shop", expected);
    }
    assert_eq!(world.events.iter().filter(|reason| *reason == "AddressRemoved").count(), 1);
    assert_eq!(world.balancers[0].spec.interfaces.names[0].as_str(), "eth1");
}

#[test]
fn a_key_shares_an_address_within_a_namespace_if_the_ports_differ() {
    let mut world = world();
    let services = [
        ("a", "k", 80, 10),
        ("b", "k", 443, 10),
        ("c", "k", 80, 11),
        ("d", "other", 25, 12),
        ("zoo/e", "k", 53, 13),
    ];
    for (name, key, port, _) in services {
        world.apply(
            name,
            json!({"annotations": {"metallb.io/allow-shared-ip": key}, "ports": [{"port": port}]}),
        );
    }
    for (name, _, _, host) in services {
        let reason = if matches!(name, "c" | "zoo/e") { "NotShared" } else { "Pending" };
        world.expect(name, &format!("[203.0.113.{host}] {reason}"));
    }
}

#[test]
fn an_automatic_choice_leaves_a_requested_address_alone() {
    let mut world = world();
    world.apply("automatic", json!({}));
    world.apply("pinned", json!({"loadBalancerIP": "203.0.113.10"}));
    world.expect("pinned", "[203.0.113.10] Pending");
}

#[test]
fn a_service_keeps_the_address_of_its_previous_load_balancer() {
    let mut world = world();
    for (name, address) in [("a", "198.51.100.0"), ("b", "198.18.0.7"), ("c", "198.18.0.8")] {
        world.apply(name, json!({}));
        world.inherit(name, address);
    }
    world.expect("a", "[198.51.100.0] Pending");
    world.expect("b", "[198.18.0.7] AddressNotGranted");
    world.apply("c", json!({"annotations": {"sluice.dev/pool": "lan"}}));
    world.expect("c", "[203.0.113.10] Pending");
    world.add_pool("late", json!({"addresses": ["198.18.0.0/24"]}));
    world.expect("b", "[198.18.0.7] Pending");
}

#[test]
fn a_service_that_names_a_corrected_pool_moves_if_there_is_room() {
    let mut world = World::default();
    world.add_pool("lan", json!({"addresses": ["203.0.113.10-203.0.113.20"]}));
    for name in ["a", "b"] {
        world.apply(name, json!({}));
    }
    world.settle("a");
    world.pools[0].is_retired = true;
    world.add_pool("lan", json!({"addresses": ["192.0.2.9"]}));
    world.expect("a", "[203.0.113.10] Pending");
    for (name, expected) in [("a", "[192.0.2.9] Pending"), ("b", "[203.0.113.11] Pending")] {
        world.apply(name, json!({"annotations": {"sluice.dev/pool": "lan"}}));
        world.expect(name, expected);
    }
}

#[test]
fn an_exhausted_pool_names_the_node_that_has_its_address() {
    let (mut world, address) = (World::with_pool(&["192.0.2.11/32"]), [192, 0, 2, 11].into());
    world.taken.insert(address, "node pi".to_owned().into());
    world.nodes.entry("pi".into()).or_default().addresses.push(address);
    world.apply("shop", json!({}));
    let status = world.settle("shop");
    assert!(
        status.starts_with("[] PoolExhausted") && status.contains("192.0.2.11 belongs to node pi"),
        "{status}"
    );
}
