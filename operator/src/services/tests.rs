mod fixture;
mod pools;
mod ports;
mod preferred;
mod sharing;

use serde_json::json;
use sluice_index::generated_for;

use fixture::World;

const POOL: &str = "203.0.113.0/29";

#[test]
fn a_service_gets_the_first_free_address_and_a_balancer() {
    let mut world = World::with_pool(&[POOL]);
    world.taken.insert([203, 0, 113, 1].into(), "node edge-1".to_owned().into());
    let listed = json!({"static": [{"address": "192.0.2.1"}]});
    world.write_balancer("203.0.113.2", 80, listed.clone());
    world.enforce();
    world.write_balancer("203.0.113.3", 80, listed);
    world.apply(&"s".repeat(63), json!({"ports": [{"port": 53, "protocol": "UDP"}]}));
    world.expect(&"s".repeat(63), "[203.0.113.4] Pending");
    let balancer = &world.balancers[1];
    assert_eq!(generated_for(balancer).and_then(|owner| owner.controller), Some(true));
    assert_eq!((balancer.spec.ports[0].name.as_str(), balancer.spec.hashing.slots), ("udp-53", 256));
    assert_eq!(world.events, ["AddressAssigned"]);
}

#[test]
fn families_and_requests_decide_the_addresses() {
    let dual = |policy: &str| json!({"ipFamilies": ["IPv6", "IPv4"], "ipFamilyPolicy": policy});
    let annotated =
        |text: &str| json!({"ipFamilies": ["IPv4", "IPv6"], "annotations": {"sluice.dev/addresses": text}});
    let both = &[POOL, "2001:db8::/64"][..];
    for (pool, fields, expected) in [
        (both, dual("RequireDualStack"), "[2001:db8::1, 203.0.113.1] Pending"),
        (&[POOL], dual("PreferDualStack"), "[203.0.113.1] Pending"),
        (&[POOL], dual("RequireDualStack"), "[] NoAddressPool: namespace web has no IPv6 address pool"),
        (&["203.0.113.8/32"], json!({}), "[203.0.113.8] Pending"),
        (both, json!({"loadBalancerIP": "203.0.113.5"}), "[203.0.113.5] Pending"),
        (both, annotated("2001:DB8::5, 203.0.113.5"), "[203.0.113.5, 2001:db8::5] Pending"),
        (both, annotated("2001:db8::5"), "[203.0.113.1, 2001:db8::5] Pending"),
    ] {
        let mut world = World::with_pool(pool);
        world.apply("shop", fields);
        world.expect("shop", expected);
    }
}

#[test]
fn an_annotation_that_lists_the_load_balancer_ip_adds_the_other_family() {
    let dual_stack = json!(["IPv4", "IPv6"]);
    for (families, listed, expected) in [
        (&dual_stack, "203.0.113.5,2001:db8::5", "[203.0.113.5, 2001:db8::5] Pending"),
        (&dual_stack, "203.0.113.6,2001:db8::5", "[203.0.113.5, 2001:db8::1] Pending"),
        (&json!(["IPv4"]), "203.0.113.5,2001:db8::5", "[203.0.113.5] Pending"),
    ] {
        let annotations = json!({"kube-vip.io/loadbalancerIPs": listed});
        let fields =
            json!({"ipFamilies": families, "loadBalancerIP": "203.0.113.5", "annotations": annotations});
        let mut world = World::with_pool(&[POOL, "2001:db8::/64"]);
        world.apply("shop", fields);
        world.expect("shop", expected);
    }
}

#[test]
fn a_bad_edit_is_reported_once_and_keeps_the_last_good_balancer() {
    let annotated = |text: &str| json!({"annotations": {"sluice.dev/addresses": text}});
    let many: Vec<_> = (1..=65).map(|port| json!({"port": 2 * port})).collect();
    for (fields, expected) in [
        (
            json!({"ports": [{"port": 80, "protocol": "SCTP"}]}),
            "Invalid: spec.ports[0].protocol: Sluice does not",
        ),
        (json!({"ports": many}), "Invalid: spec.ports: has 65 separate ports"),
        (json!({"loadBalancerIP": "192.0.2.1"}), "AddressNotGranted: spec.loadBalancerIP: 192.0.2.1: not in"),
        (
            json!({"loadBalancerIP": "203.0.113.6"}),
            "AddressInUse: spec.loadBalancerIP: 203.0.113.6: belongs to Pod",
        ),
        (
            json!({"loadBalancerIP": "2001:db8::1"}),
            "Invalid: spec.loadBalancerIP: 2001:db8::1 is an IPv6 address",
        ),
        (annotated("shop"), "Invalid: annotation sluice.dev/addresses: \"shop\" is not an IP address"),
        (annotated("203.0.113.2,203.0.113.3"), "Invalid: annotation sluice.dev/addresses: 203.0.113.2 and"),
    ] {
        let mut world = World::with_pool(&[POOL]);
        world.taken.insert([203, 0, 113, 6].into(), "Pod web/db".to_owned().into());
        world.apply("shop", json!({}));
        world.settle("shop");
        let good = world.balancers.clone();
        world.apply("shop", fields);
        world.expect("shop", &format!("[203.0.113.1] {expected}"));
        assert_eq!((&world.balancers, world.events.len()), (&good, 2), "{expected}");
    }
}

#[test]
fn an_exhausted_pool_serves_the_next_service_when_an_address_is_freed() {
    let mut world = World::with_pool(&["203.0.113.0/30"]);
    for name in ["a", "b", "c"] {
        world.apply(name, json!({}));
    }
    world.expect("c", "[] PoolExhausted");
    world.enforce();
    world.delete("a");
    world.expect("c", "[] PoolExhausted");
    world.enforce();
    world.expect("c", "[203.0.113.1] Pending");
    world.pools[0].namespaces = vec!["mail".into()];
    world.expect("b", "[] NoAddressPool");
    assert!(world.balancers.is_empty());
}

#[test]
fn any_one_record_of_an_allocation_keeps_the_address() {
    for survivor in ["memory", "status", "balancer"] {
        let mut world = World::with_pool(&[POOL]);
        world.apply("shop", json!({}));
        world.settle("shop");
        if survivor != "memory" {
            world.assigned.clear();
        }
        if survivor != "status" {
            world.delete("shop");
            world.apply("shop", json!({}));
        }
        if survivor != "balancer" {
            world.balancers.clear();
        }
        world.apply("earlier", json!({}));
        world.expect("shop", "[203.0.113.1]");
        world.expect("earlier", "[203.0.113.2]");
    }
}

#[test]
fn a_requested_address_is_shared_within_a_namespace_on_disjoint_ports() {
    let on = |port: u16| json!({"loadBalancerIP": "203.0.113.5", "ports": [{"port": port}]});
    let mut world = World::with_pool(&[POOL]);
    for (name, port) in [("a", 80), ("b", 443), ("c", 80), ("zoo/d", 25)] {
        world.apply(name, on(port));
    }
    world.expect("b", "[203.0.113.5] Pending");
    world.expect("c", "[] Conflict: spec.ports: 80/TCP of 203.0.113.5 is used by XdpLoadBalancer/web/a-");
    world.expect("zoo/d", "[] AddressInUse: spec.loadBalancerIP: 203.0.113.5: belongs to Service web/a");
    world.enforce();
    world.settings.service_interfaces = serde_json::from_value(json!({"names": ["eth1"]})).unwrap();
    world.expect("b", "[203.0.113.5] Pending");
    assert!(world.balancers.iter().all(|balancer| !balancer.spec.interfaces.default_route));
    world.apply("a", on(443));
    world.expect("a", "[203.0.113.5] Conflict");
    world.expect("b", "[203.0.113.5] Pending");
}

#[test]
fn only_services_of_the_class_are_served_and_others_are_released() {
    let classless = json!({"loadBalancerClass": null});
    for other in
        [json!({"type": "ClusterIP"}), json!({"loadBalancerClass": "example.com/other"}), classless.clone()]
    {
        let mut world = World::with_pool(&[POOL]);
        world.settings.default_load_balancer = true;
        world.apply("shop", classless.clone());
        world.expect("shop", "[203.0.113.1] Pending");
        world.settings.default_load_balancer = other != classless;
        world.apply("shop", other);
        assert_eq!((world.settle("shop").as_str(), world.balancers.len()), ("[] ", 0));
    }
}

#[test]
fn a_users_balancer_replaces_the_generated_one_once_it_is_usable() {
    let mut world = World::with_pool(&[POOL]);
    let shop = || json!({"service": {"name": "shop"}});
    world.apply("shop", json!({}));
    world.settle("shop");
    for (address, port, reason) in
        [("192.0.2.1", 80, "AddressNotGranted"), ("203.0.113.1", 81, "ServiceMismatch")]
    {
        world.write_balancer(address, port, shop());
        world.expect("shop", &format!("[203.0.113.1] {reason}: XdpLoadBalancer own: "));
        assert_eq!(world.balancers.len(), 2);
    }
    world.write_balancer("203.0.113.4", 80, shop());
    world.expect("shop", "[203.0.113.4] Pending");
    assert_eq!(world.balancers.len(), 1);
    world.enforce();
    world.write_balancer("192.0.2.1", 80, shop());
    world.expect("shop", "[203.0.113.4] AddressNotGranted");
    world.balancers.clear();
    world.expect("shop", "[203.0.113.4] Pending: waiting for the nodes to apply XdpLoadBalancer shop-");
}

#[test]
fn the_service_shows_its_balancers_current_readiness() {
    let mut world = World::with_pool(&[POOL]);
    world.apply("shop", json!({}));
    world.settle("shop");
    world.balancers[0].metadata.generation = Some(2);
    for (generation, status, reason, expected) in [
        (1, "True", "Programmed", "Pending"),
        (2, "False", "NoHealthyBackends", "NoHealthyBackends: XdpLoadBalancer shop-"),
        (2, "True", "Programmed", "Programmed"),
    ] {
        let ready = json!({
            "type": "Ready", "status": status, "reason": reason, "message": "", "observedGeneration": generation,
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        });
        world.balancers[0].status = serde_json::from_value(json!({"conditions": [ready]})).unwrap();
        world.expect("shop", &format!("[203.0.113.1] {expected}"));
    }
    assert_eq!(world.events, ["AddressAssigned", "NoHealthyBackends", "Resolved"]);
}

#[test]
fn two_services_exchange_their_addresses() {
    let on = |host: u8| json!({"loadBalancerIP": format!("203.0.113.{host}")});
    for other in ["b", "zoo/b"] {
        let mut world = World::with_pool(&[POOL]);
        world.apply("a", on(5));
        world.apply(other, on(6));
        world.expect("a", "[203.0.113.5] Pending");
        world.enforce();
        world.apply("a", on(6));
        world.apply(other, json!({"loadBalancerIP": "198.51.100.1"}));
        world.expect(other, "[203.0.113.6] AddressNotGranted");
        assert!(world.settle("a").starts_with("[203.0.113.5] "), "the other Service cannot leave");
        world.apply(other, on(5));
        world.expect("a", "[203.0.113.6] Pending");
        world.expect(other, "[203.0.113.5] Pending");
    }
}

#[test]
fn an_annotation_alone_can_state_a_capacity_for_requests() {
    let mut world = World::with_pool(&[POOL]);
    let spec = serde_json::from_value(json!({"interfaces": {"defaultRoute": true}})).unwrap();
    let protection = sluice_admit::admit_protection(&sluice_crds::XdpProtection::new("edge", spec));
    world.protections.push(protection.unwrap());
    for (rate, expected) in [
        ("900", "protected nodes limit each port to 900 requests per second"),
        ("many", "annotation sluice.dev/requests-per-second: found \"many\""),
    ] {
        world.apply("shop", json!({"annotations": {"sluice.dev/requests-per-second": rate}}));
        let status = world.settle("shop");
        assert!(status.contains(expected), "{status}");
        let capacity = world.balancers[0].spec.capacity.unwrap();
        assert_eq!((capacity.new_flows_per_second, capacity.requests_per_second), (None, Some(900)));
    }
}

#[test]
fn a_bad_capacity_gets_a_condition_and_the_last_good_one_stays() {
    let mut world = World::with_pool(&[POOL]);
    let state = |world: &mut World, total: &str, source: &str| {
        let annotations = json!({"sluice.dev/new-flows-per-second": total, "sluice.dev/new-flows-per-second-per-source": source});
        world.apply("shop", json!({"annotations": annotations}));
        (
            world.settle("shop"),
            world.balancers[0].spec.capacity.and_then(|capacity| capacity.new_flows_per_second),
        )
    };
    assert!(
        state(&mut world, "500", "")
            .0
            .contains("NoProtection: no XdpProtection in the mode Auto covers 203.0.113.1")
    );
    let spec = serde_json::from_value(json!({"interfaces": {"defaultRoute": true}})).unwrap();
    world
        .protections
        .push(sluice_admit::admit_protection(&sluice_crds::XdpProtection::new("edge", spec)).unwrap());
    for (total, source, expected, capacity) in [
        (" 500 ", "20", "Programmed: protected nodes limit each port to 500", Some(500)),
        ("2k", "", "Invalid: annotation sluice.dev/new-flows-per-second: found \"2k\"", Some(500)),
        ("0", "", "write a whole number from 1 to 10000000", Some(500)),
        ("100", "101", "per-source: found \"101\": write a whole number from 1 to 100", Some(500)),
        ("", "5", "it needs a total", Some(500)),
    ] {
        let (status, found) = state(&mut world, total, source);
        assert!(status.starts_with("[203.0.113.1] Pending") && status.contains(expected), "{status}");
        assert_eq!(found, capacity);
    }
    let (status, found) = state(&mut world, "", "");
    assert!(!status.contains("annotation") && found.is_none(), "{status}");
}

#[test]
fn a_service_is_protected_only_if_a_protection_selects_its_backends() {
    let mut world = World::with_pool(&[POOL]);
    let spec =
        json!({"interfaces": {"defaultRoute": true}, "nodeSelector": {"matchLabels": {"role": "edge"}}});
    let protection = sluice_crds::XdpProtection::new("edge", serde_json::from_value(spec).unwrap());
    world.protections.push(sluice_admit::admit_protection(&protection).unwrap());
    world.apply("shop", json!({"annotations": {"sluice.dev/new-flows-per-second": "500"}}));
    world.settle("shop");
    world.enforce();
    let address = [192, 0, 2, 1].into();
    std::sync::Arc::make_mut(&mut world.enforced[0])
        .backends
        .push(sluice_policy::Backend { address, weight: 1 });
    for (role, expected) in [("worker", "selects node a, which serves it"), ("edge", "protected nodes limit")]
    {
        let node = world.nodes.entry("a".to_owned()).or_default();
        (node.internal_address, node.labels) = (Some(address), [("role".to_owned(), role.to_owned())].into());
        assert!(world.settle("shop").contains(expected), "{role}");
    }
}
