//! Tests of planning for balancers' VIP claims and their conflicts.

use std::net::IpAddr;
use std::sync::Arc;

use serde_json::{Value, json};
use sluice_crds::Kind;
use sluice_index::{Desired, Index, Node, Object, ObjectKey};
use sluice_plan::{Fleet, NodePlan, Schema};

use super::*;

/// One node, whose address is 192.0.2.1, and a pool for the namespace `web`.
fn index() -> Index {
    let mut index = Index::default();
    let addresses = [ip("192.0.2.1"), ip("203.0.113.200")].into();
    index.set_node("edge-1", Node { addresses, ..Node::default() });
    index
}

fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

pub(super) fn fleet() -> Fleet {
    serde_json::from_value(json!({
        "failsafe": {"controlEndpoints": [{"address": "203.0.113.201", "port": 6443}]},
        "addressPools": [{"name": "public", "prefixes": ["203.0.113.0/24"], "namespaces": ["web"]}],
    }))
    .expect("a fleet configuration")
}

pub(super) fn balancer(namespace: &str, name: &str, address: &str) -> Value {
    json!({
        "apiVersion": "sluice.dev/v1alpha1", "kind": "XdpLoadBalancer",
        "metadata": {"namespace": namespace, "name": name},
        "spec": {
            "addresses": [address],
            "ports": [{"name": "http", "protocol": "TCP", "port": 80}],
            "interfaces": {"names": ["eth0"]},
            "backends": {"static": [{"address": "192.0.2.11"}]},
            "hashing": {"slots": 256},
        },
    })
}

/// Replaces the source's objects with these balancers.
fn save(index: &mut Index, balancers: &[Value]) {
    let object = |value: &Value| {
        let found: sluice_crds::XdpLoadBalancer = serde_json::from_value(value.clone()).expect("a balancer");
        let metadata = &found.metadata;
        let of = |text: &Option<String>| text.clone().expect("both are given");
        let key = ObjectKey::new(Kind::XdpLoadBalancer, &of(&metadata.namespace), &of(&metadata.name));
        (key, Arc::new(Object::Balancer(found)))
    };
    let objects = balancers.iter().map(object).collect();
    index.update(Arc::new(Desired { synced: true, objects, fleet: Some(fleet()), ..Desired::default() }));
}

fn planned(index: &Index) -> FleetPlan {
    plan(index.snapshot(), &State::default(), &BackendStates::default(), Recovery::Manual)
}

/// Names of the balancers that the one node balances for.
fn in_plan(fleet_plan: &FleetPlan) -> Vec<String> {
    let [bytes] = &fleet_plan.classes.values().collect::<Vec<_>>()[..] else { panic!("one class") };
    let plan = NodePlan::decode(Schema::NEWEST, bytes).expect("a plan");
    plan.balancers.parts.into_iter().map(|part| part.policy.name).collect()
}

fn reasons(fleet_plan: &FleetPlan) -> Vec<&str> {
    fleet_plan.rejections.values().map(|problem| problem.reason.name()).collect()
}

#[test]
fn a_claim_outside_the_namespaces_pools_is_rejected() {
    let mut index = index();
    save(&mut index, &[balancer("web", "shop", "203.0.113.10"), balancer("mail", "mx", "203.0.113.11")]);
    let planned = planned(&index);
    assert_eq!(in_plan(&planned), ["shop"]);
    assert_eq!(reasons(&planned), ["AddressNotGranted"]);
    assert_eq!(planned.rings.len(), 1, "a rejected balancer gets no ring");
}

#[test]
fn a_node_that_joins_changes_the_plans_of_backends_alone() {
    let mut index = index();
    save(&mut index, &[balancer("web", "shop", "203.0.113.10")]);
    let mut joins = |name: &str, address: &str| {
        index.set_node(name, Node { addresses: [ip(address)].into(), ..Node::default() });
        let planned = planned(&index);
        ["edge-1", "backend"].map(|node| planned.hash_of(node).expect("a plan"))
    };
    let before = joins("backend", "192.0.2.11");
    let after = joins("edge-2", "192.0.2.2");
    assert_eq!(after[0], before[0]);
    assert_ne!(after[1], before[1], "the backend accepts the new node's tunnel");
}

#[test]
fn a_service_keeps_its_address() {
    let mut index = index();
    save(&mut index, &[balancer("web", "a", "203.0.113.7"), balancer("web", "b", "203.0.113.8")]);
    let services = [("203.0.113.7", "Service web/shop"), ("10.96.0.1", "Service default/kubernetes")];
    let services = services.map(|(address, owner)| (ip(address), owner.to_owned().into())).into();
    // Partial: the objects stay as they are.
    let desired = Desired { synced: true, partial: true, services: Some(services), ..Desired::default() };
    assert!(index.update(Arc::new(desired)));
    let planned = planned(&index);
    assert_eq!((in_plan(&planned), reasons(&planned)), (vec!["b".to_owned()], vec!["AddressInUse"]));
    let Problem { message: why, .. } = planned.rejections.values().next().expect("one");
    assert!(why.contains("203.0.113.7: belongs to Service web/shop"), "{why}");
    assert_eq!(index.state().services.len(), 1, "addresses outside the pools are not stored");
}

#[test]
fn a_pods_address_cannot_be_claimed_until_it_is_released() {
    let mut index = index();
    save(&mut index, &[balancer("web", "a", "203.0.113.7"), balancer("web", "b", "203.0.113.8")]);
    let mut said = |pods: &[(&str, &str)]| {
        let pods = pods.iter().map(|(address, owner)| (ip(address), (*owner).to_owned())).collect();
        let desired = Desired { synced: true, partial: true, pods: Some(pods), ..Desired::default() };
        (index.update(Arc::new(desired)), planned(&index))
    };
    let (changed, planned) = said(&[("203.0.113.7", "Pod web/shop-0")]);
    assert!(changed);
    assert_eq!((in_plan(&planned), reasons(&planned)), (vec!["b".to_owned()], vec!["AddressInUse"]));
    let Problem { message: why, .. } = planned.rejections.values().next().expect("one");
    assert!(why.contains("203.0.113.7: belongs to Pod web/shop-0"), "{why}");
    assert!(!said(&[("203.0.113.7", "Pod web/shop-0")]).0, "unchanged pods cause no new plan");
    assert_eq!(in_plan(&said(&[]).1), ["a", "b"]);
}

#[test]
fn stored_pod_addresses_apply_until_pods_are_relisted() {
    let mut index = index();
    save(&mut index, &[balancer("web", "a", "203.0.113.7")]);
    let pods = Some([(ip("203.0.113.7"), "Pod web/shop-0".to_owned())].into());
    index.update(Arc::new(Desired { synced: true, partial: true, pods, ..Desired::default() }));
    let mut restarted = Index::restore(index.state().clone());
    restarted.update(Arc::new(Desired { synced: true, partial: true, ..Desired::default() }));
    assert_eq!(reasons(&planned(&restarted)), ["AddressInUse"]);
}

#[test]
fn a_node_and_a_control_endpoint_keep_their_addresses() {
    let mut index = index();
    save(&mut index, &[balancer("web", "a", "203.0.113.200"), balancer("web", "b", "203.0.113.201")]);
    let planned = planned(&index);
    assert!(in_plan(&planned).is_empty());
    assert_eq!(reasons(&planned), ["AddressInUse", "AddressInUse"]);
    let said: String = planned.rejections.values().map(|problem| problem.message.as_str()).collect();
    assert!(said.contains("node edge-1") && said.contains("control endpoint"), "{said}");
}

#[test]
fn the_older_of_two_conflicting_claims_wins() {
    let mut index = index();
    let (old, new) = (balancer("web", "z-old", "203.0.113.10"), balancer("web", "a-new", "203.0.113.10"));
    save(&mut index, std::slice::from_ref(&old));
    save(&mut index, &[old, new.clone()]);
    let planned = planned(&index);
    assert_eq!(in_plan(&planned), ["z-old"]);
    let Problem { reason, message } = planned.rejections.values().next().expect("a refusal");
    assert_eq!(*reason, Reason::Conflict);
    assert!(message.contains("XdpLoadBalancer/web/z-old"), "{message}");
    // When the older balancer is deleted, the newer one gets the address.
    save(&mut index, &[new]);
    let planned = self::planned(&index);
    assert_eq!(in_plan(&planned), ["a-new"]);
    assert!(planned.rejections.is_empty());
}

#[test]
fn the_age_of_a_claim_survives_a_restart() {
    let mut index = index();
    let (old, new) = (balancer("web", "z-old", "203.0.113.10"), balancer("web", "a-new", "203.0.113.10"));
    save(&mut index, std::slice::from_ref(&old));
    let mut restarted = Index::restore(index.state().clone());
    save(&mut restarted, &[old, new]);
    assert_eq!(in_plan(&planned(&restarted)), ["z-old"]);
}

/// Plans and records the active versions, as the reconciler does.
fn agree(index: &mut Index) -> FleetPlan {
    let planned = planned(index);
    index.set_active(planned.active_balancers(), planned.active_filters());
    planned
}

/// Addresses that the one node balances for.
fn vips(fleet_plan: &FleetPlan) -> Vec<String> {
    let all = fleet_plan.snapshot.classes.values().flat_map(|class| &class.balancers);
    all.flat_map(|chosen| &chosen.balancer.addresses).map(ToString::to_string).collect()
}

#[test]
fn a_rejected_claim_leaves_the_last_valid_version_active() {
    let mut index = index();
    save(&mut index, &[balancer("web", "shop", "203.0.113.10")]);
    let first = agree(&mut index);
    for (bad, why) in [("203.0.113.200", "AddressInUse"), ("198.51.100.1", "AddressNotGranted")] {
        save(&mut index, &[balancer("web", "shop", bad)]);
        let second = agree(&mut index);
        assert_eq!((vips(&second), reasons(&second)), (vec!["203.0.113.10".to_owned()], vec![why]));
        assert_eq!(second.classes, first.classes, "no byte of the plan changes");
    }
    let restarted = Index::restore(index.state().clone());
    let committed = FleetPlan::committed(restarted.snapshot(), &State::default());
    assert_eq!(
        (vips(&committed), reasons(&committed)),
        (vec!["203.0.113.10".to_owned()], vec!["AddressNotGranted"])
    );
    // A new valid version releases the old address.
    save(&mut index, &[balancer("web", "shop", "203.0.113.11"), balancer("web", "a-new", "203.0.113.10")]);
    let third = agree(&mut index);
    assert_eq!((vips(&third).len(), reasons(&third).len()), (2, 0));
}

#[test]
fn the_last_valid_version_is_removed_if_it_loses_its_address() {
    let mut index = index();
    save(&mut index, &[balancer("web", "shop", "203.0.113.10")]);
    agree(&mut index);
    save(&mut index, &[balancer("web", "shop", "203.0.113.200")]);
    let services = Some([(ip("203.0.113.10"), "Service web/shop".to_owned().into())].into());
    index.update(Arc::new(Desired { synced: true, partial: true, services, ..Desired::default() }));
    assert!(vips(&agree(&mut index)).is_empty());
}

#[test]
fn a_version_that_was_never_active_is_not_a_fallback() {
    let mut index = index();
    save(&mut index, &[balancer("web", "shop", "203.0.113.200")]);
    assert!(vips(&agree(&mut index)).is_empty());
    // This version is valid, but is superseded before it is planned.
    save(&mut index, &[balancer("web", "shop", "203.0.113.10")]);
    save(&mut index, &[balancer("web", "shop", "198.51.100.1")]);
    assert!(vips(&agree(&mut index)).is_empty());
}

#[test]
fn rejections_are_known_before_the_first_plan_after_a_restart() {
    let mut index = index();
    save(&mut index, &[balancer("mail", "mx", "203.0.113.10")]);
    let fleet_plan = FleetPlan::committed(index.snapshot(), &State::default());
    assert_eq!(reasons(&fleet_plan), ["AddressNotGranted"]);
}
