//! Tests the addresses that Services get without a request.

use kube::ResourceExt;
use serde_json::json;
use sluice_crds::XdpLoadBalancer;
use sluice_index::{generated_for, generated_name, restored_for};
use sluice_proto::v1::VipOwner;

use super::POOL;
use super::fixture::World;
use crate::services::former::FormerAddresses;

/// Returns the balancers of these Services as a restore creates them. Their addresses ascend.
fn backup(services: &[&str]) -> Vec<XdpLoadBalancer> {
    let mut world = World::with_pool(&[POOL]);
    for name in services {
        world.apply(name, json!({}));
        world.settle(name);
    }
    for copy in &mut world.balancers {
        let owner = copy.owner_references_mut().remove(0);
        copy.metadata.name = Some(generated_name(&owner.name, "an earlier uid"));
    }
    world.balancers
}

#[test]
fn restored_services_get_their_addresses_back_in_any_order() {
    let orders = (0..256).map(|number: usize| [0, 2, 4, 6].map(|shift| (number >> shift) & 3));
    for order in orders.filter(|order| (0..4).all(|step| order.contains(&step))) {
        for names in [["zoo", "api"], ["zoo", "mail/api"]] {
            let (copies, mut world) = (backup(&names), World::with_pool(&[POOL]));
            for step in order {
                match names.get(step) {
                    Some(name) => world.apply(name, json!({})),
                    None => world.balancers.push(copies[step - 2].clone()),
                }
                assert!((0..4).any(|_| world.pass() == 0), "{order:?}");
                world.enforce();
            }
            world.apply("zoo", json!({"ports": [{"port": 80}, {"port": 443}]}));
            world.expect("zoo", "[203.0.113.1] Pending");
            world.expect(names[1], "[203.0.113.2] Pending");
            let found =
                world.balancers.iter().map(|one| (generated_for(one).is_some(), one.spec.ports.len()));
            assert_eq!(Vec::from_iter(found), [(true, 1), (true, 2)], "{order:?}");
        }
    }
}

/// Returns what a node reports that had `shop` on the pool's first address, and `admin` on its second.
fn shop_before_admin() -> FormerAddresses {
    let owners = [("shop", "203.0.113.1"), ("admin", "203.0.113.2")].map(|(service, address)| VipOwner {
        address: address.to_owned(),
        namespace: "web".to_owned(),
        balancer: generated_name(service, "an earlier uid"),
    });
    FormerAddresses::new(&owners)
}

#[test]
fn rebuilt_services_get_their_former_addresses_whenever_the_node_reports() {
    for steps in [["node", "admin", "shop"], ["admin", "node", "shop"], ["admin", "shop", "node"]] {
        let mut world = World::with_pool(&[POOL]);
        for step in steps {
            match step {
                "node" => world.former = shop_before_admin(),
                service => world.apply(service, json!({})),
            }
            assert!((0..4).any(|_| world.pass() == 0), "{steps:?}");
            world.enforce();
        }
        world.expect("shop", "[203.0.113.1] Pending");
        world.expect("admin", "[203.0.113.2] Pending");
    }
}

#[test]
fn a_new_service_takes_no_former_address_of_another() {
    let mut world = World::with_pool(&[POOL]);
    world.former = shop_before_admin();
    world.apply("new", json!({}));
    world.expect("new", "[203.0.113.3] Pending");
}

#[test]
fn a_restored_copy_takes_no_address_from_another_service_and_yields_to_a_request() {
    let mut world = World::with_pool(&[POOL]);
    world.apply("mail/new", json!({}));
    world.settle("mail/new");
    world.balancers.extend(backup(&["shop"]));
    world.apply("shop", json!({}));
    world.expect("shop", "[203.0.113.2] Pending");
    world.expect("mail/new", "[203.0.113.1] Pending");
    assert_eq!(world.balancers.len(), 3);
    world.apply("shop", json!({"loadBalancerIP": "203.0.113.5"}));
    world.expect("shop", "[203.0.113.5] Pending");
    assert_eq!(world.balancers.len(), 2);
}

#[test]
fn a_users_balancer_with_the_label_is_no_restored_copy() {
    let mut own = backup(&["shop"]).remove(0);
    for name in ["shop", "shop-1", "shop-external", "front-0123abcd"] {
        own.metadata.name = Some(name.to_owned());
        assert_eq!(restored_for(&own), None, "{name}");
    }
}

#[test]
fn a_pool_address_in_external_ips_is_served_or_reported() {
    for (listed, is_new, expected) in [
        (&["192.0.2.9", "203.0.113.5"][..], true, "[203.0.113.5] Pending"),
        (&["192.0.2.9", "203.0.113.6"], true, "[203.0.113.2] Pending"),
        (&["203.0.113.5"], false, "[203.0.113.2] NotAnnounced: spec.externalIPs: 203.0.113.5"),
        (&["203.0.113.1"], true, "[203.0.113.2] NotAnnounced: spec.externalIPs: 203.0.113.1"),
        (&["203.0.113.5", "203.0.113.4"], true, "[203.0.113.5] NotAnnounced: spec.externalIPs: 203.0.113.4"),
    ] {
        let mut world = World::with_pool(&[POOL]);
        world
            .taken
            .insert([203, 0, 113, 5].into(), "Service web/gateway (spec.externalIPs)".to_owned().into());
        world.taken.insert([203, 0, 113, 6].into(), "node edge-1".to_owned().into());
        for name in ["mail/other"].into_iter().chain((!is_new).then_some("gateway")) {
            world.apply(name, json!({}));
            world.settle(name);
        }
        world.apply("gateway", json!({"externalIPs": listed}));
        world.expect("gateway", expected);
        world.expect("mail/other", "[203.0.113.1] Pending");
    }
}
