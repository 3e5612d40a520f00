//! Tests how the index resolves `backends.service` and rejects pods as static backends.

use std::sync::Arc;

use serde_json::{Value, json};
use sluice_crds::{Kind, XdpLoadBalancer};
use sluice_index::{
    Desired, EndpointCounts, Index, IndexState, Node, NodeObject, Object, ObjectKey, ServiceKey,
    generated_name,
};
use sluice_plan::{AddressPool, Fleet};

const VIP: &str = "203.0.113.10";

fn balancer(name: &str, generation: i64, address: &str, port: u16) -> Value {
    json!({
        "metadata": {"namespace": "web", "name": name, "uid": name, "generation": generation},
        "spec": {
            "addresses": [address],
            "ports": [{"name": "http", "protocol": "TCP", "port": port}],
            "interfaces": {"defaultRoute": true},
            "backends": {"service": {"name": "shop"}},
        },
    })
}

fn front() -> Value {
    balancer("front", 1, VIP, 80)
}

fn shop() -> Value {
    json!({"spec": {"ports": [{"port": 80}]}, "status": {"loadBalancer": {"ingress": [{"ip": VIP}]}}})
}

/// A cluster in which node N has the address 192.0.2.N. `endpoints` has (node, ready, terminating).
fn cluster(balancers: &[Value], service: Option<Value>, endpoints: &[(u8, u32, u32)]) -> Desired {
    let object = |value: &Value| {
        let balancer: XdpLoadBalancer = serde_json::from_value(value.clone()).expect("a balancer");
        let key =
            ObjectKey::new(Kind::XdpLoadBalancer, "web", balancer.metadata.name.as_ref().expect("a name"));
        (key, Arc::new(Object::Balancer(balancer)))
    };
    let node = |number: u8| NodeObject {
        internal_address: Some([192, 0, 2, number].into()),
        pod_ranges: vec![format!("10.244.{number}.0/24").parse().expect("a prefix")],
        ..NodeObject::default()
    };
    let counts =
        |&(node, ready, terminating): &_| (format!("node-{node}"), EndpointCounts { ready, terminating });
    let pool = AddressPool { prefixes: vec!["203.0.113.0/24".into()], ..AddressPool::default() };
    let key = ServiceKey::new("web", "shop");
    let service =
        service.map(|value| (key.clone(), Arc::new(serde_json::from_value(value).expect("a Service"))));
    Desired {
        synced: true,
        objects: balancers.iter().map(object).collect(),
        fleet: Some(Fleet { address_pools: vec![pool], ..Fleet::default() }),
        nodes: Some([1, 2, 10].map(|number| (format!("node-{number}"), node(number))).into()),
        services: Some(
            service
                .iter()
                .map(|_| ([203, 0, 113, 10].into(), "Service web/shop".to_owned().into()))
                .collect(),
        ),
        service_objects: Some(service.into_iter().collect()),
        endpoints: [(key, endpoints.iter().map(counts).collect())].into(),
        ..Desired::default()
    }
}

/// Plans as the reconciler does. Returns the backends as `ADDRESS*WEIGHT`, and the rejections as `REASON: MESSAGE`.
fn plan(index: &mut Index, desired: Desired) -> (String, String) {
    index.update(Arc::new(desired));
    let snapshot = index.snapshot();
    index.set_active(snapshot.balancers.iter().map(AsRef::as_ref), []);
    let backends = snapshot.balancers.iter().flat_map(|balancer| &balancer.backends);
    let backends: Vec<String> =
        backends.map(|backend| format!("{}*{}", backend.address, backend.weight)).collect();
    let rejections: Vec<String> =
        snapshot.rejected.values().map(|why| format!("{}: {why}", why.reason())).collect();
    (backends.join(" "), rejections.join("\n"))
}

#[test]
fn nodes_are_weighted_by_their_endpoints() {
    for (endpoints, expected) in [
        (&[(10, 1, 0), (2, 3, 1)][..], "192.0.2.2*3 192.0.2.10*1"),
        (&[(1, 1, 0), (2, 0, 2)], "192.0.2.1*1 192.0.2.2*0"),
        (&[(1, 0, 0), (2, 0, 2)], "192.0.2.1*0 192.0.2.2*2"),
        (&[(1, 1024, 0), (2, 512, 0), (10, 1, 0)], "192.0.2.1*256 192.0.2.2*128 192.0.2.10*1"),
        (&[(1, 0, 1), (99, 1, 0)], "192.0.2.1*1"),
        (&[(1, 0, 0), (2, 0, 0)], "192.0.2.1*1 192.0.2.2*1"),
        (&[], ""),
    ] {
        let planned = plan(&mut Index::default(), cluster(&[front()], Some(shop()), endpoints));
        assert_eq!(planned, (expected.to_owned(), String::new()));
    }
}

#[test]
fn with_the_policy_cluster_only_the_nodes_with_a_pod_have_a_weight() {
    let mut generated = balancer(&sluice_index::generated_name("shop", "uid"), 1, VIP, 80);
    generated["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "v1", "kind": "Service", "name": "shop", "uid": "uid"}]);
    let mut index = Index::default();
    for name in ["node-1", "node-2"] {
        index.set_node(name, sluice_index::Node::default());
    }
    // Node 10 has no agent, and node 99 does not exist.
    let (all, first) = ("192.0.2.1*1 192.0.2.2*1", "192.0.2.1*1 192.0.2.2*0");
    for (endpoints, expected) in [
        (&[][..], all),
        (&[(1, 3, 0)], first),
        (&[], first),
        (&[(1, 3, 0), (2, 1, 0)], all),
        (&[(1, 1, 0), (2, 0, 1), (10, 1, 0)], first),
        (&[(10, 1, 0)], all),
        (&[(1, 0, 0)], first),
        (&[(99, 1, 0)], all),
    ] {
        assert_eq!(
            plan(&mut index, cluster(&[generated.clone()], Some(shop()), endpoints)).0,
            expected,
            "{endpoints:?}"
        );
    }
    let mut local = shop();
    local["spec"]["externalTrafficPolicy"] = json!("Local");
    assert_eq!(plan(&mut index, cluster(&[generated], Some(local), &[(2, 3, 0)])).0, "192.0.2.2*3");
}

#[test]
fn the_service_must_have_the_vip_and_the_port() {
    let mut proxied = shop();
    proxied["status"]["loadBalancer"]["ingress"][0]["ipMode"] = "Proxy".into();
    let mut range = front();
    range["spec"]["ports"][0]["endPort"] = 81.into();
    for (balancer, service, expected) in [
        (front(), None, "ServiceNotFound: spec.backends.service.name: Service web/shop does not exist"),
        (front(), Some(proxied), "ServiceMismatch: spec.addresses: 203.0.113.10 is not an address of"),
        (range, Some(shop()), "ServiceMismatch: spec.ports[0]: 81/TCP is not a port of Service web/shop"),
    ] {
        let (backends, rejection) = plan(&mut Index::default(), cluster(&[balancer], service, &[(1, 1, 0)]));
        assert!(backends.is_empty() && rejection.starts_with(expected), "{rejection}");
    }
    let external =
        json!({"spec": {"ports": [{"port": 80}], "externalIPs": [VIP], "sessionAffinity": "ClientIP"}});
    let mut index = Index::default();
    assert_eq!(plan(&mut index, cluster(&[front()], Some(external), &[(1, 1, 0)])).1, "");
    assert!(index.snapshot().balancers[0].options.client_affinity);
}

#[test]
fn directory_mode_has_no_services() {
    let (_, rejection) =
        plan(&mut Index::default(), Desired { nodes: None, ..cluster(&[front()], None, &[]) });
    assert!(rejection.contains("directory mode has no Services"), "{rejection}");
}

#[test]
fn the_last_backends_stay_while_the_service_is_unread_or_missing() {
    let mut index = Index::default();
    let read = || cluster(&[front()], Some(shop()), &[(1, 2, 0)]);
    let good = plan(&mut index, read());
    let mut index = Index::restore(serde_json::from_slice::<IndexState>(&index.state().encode()).unwrap());
    assert_eq!(plan(&mut index, read().without_objects()), good);
    assert_eq!(plan(&mut index, Desired { services: None, service_objects: None, ..read() }), good);
    assert_eq!(plan(&mut index, Desired { endpoints: Default::default(), ..read() }), good);
    let (backends, rejection) = plan(&mut index, cluster(&[front()], None, &[]));
    assert!(backends == good.0 && rejection.starts_with("ServiceNotFound"), "{backends} {rejection}");
}

#[test]
fn a_renamed_balancer_stays_until_the_service_of_its_successor_is_read() {
    let mut index = Index::default();
    let good = plan(&mut index, cluster(&[front()], Some(shop()), &[(1, 2, 0)]));
    let renamed = || cluster(&[balancer("entrance", 1, VIP, 80)], Some(shop()), &[(1, 2, 0)]);
    assert_eq!(plan(&mut index, Desired { endpoints: Default::default(), ..renamed() }).0, good.0);
    assert_eq!(plan(&mut index, renamed()), good);
    assert_eq!(index.snapshot().balancers[0].object.name, "entrance");
}

#[test]
fn the_active_version_follows_the_endpoints_while_an_edit_is_rejected() {
    let mut index = Index::default();
    plan(&mut index, cluster(&[front()], Some(shop()), &[(1, 1, 0)]));
    let (backends, rejection) =
        plan(&mut index, cluster(&[balancer("front", 2, VIP, 81)], Some(shop()), &[(2, 1, 0)]));
    assert!(backends == "192.0.2.2*1" && rejection.starts_with("ServiceMismatch"), "{backends} {rejection}");
}

#[test]
fn only_changes_that_affect_the_backends_need_a_plan() {
    let mut index = Index::default();
    plan(&mut index, cluster(&[front()], Some(shop()), &[(1, 1, 0)]));
    let mut annotated = shop();
    annotated["metadata"] = json!({"annotations": {"team": "web"}});
    assert!(!index.update(Arc::new(cluster(&[front()], Some(annotated), &[(1, 1, 1)]))));
    assert!(index.update(Arc::new(cluster(&[front()], Some(shop()), &[(1, 2, 0)]))));
}

#[test]
fn a_pod_is_rejected_as_a_static_backend_but_its_node_is_not() {
    let listed = |address: &str| {
        let mut balancer = front();
        balancer["spec"]["backends"] = json!({"static": [{"address": address}]});
        let mut index = Index::default();
        index.set_node("node-2", Node { addresses: [[10, 244, 2, 1].into()].into(), ..Node::default() });
        plan(&mut index, cluster(&[balancer], None, &[])).1
    };
    let rejection = listed("10.244.2.7");
    let expected =
        "PodBackend: spec.backends.static[0].address: 10.244.2.7 belongs to the pod range 10.244.2.0/24";
    assert!(rejection.starts_with(expected) && rejection.contains("spec.backends.service"), "{rejection}");
    assert_eq!(listed("10.244.2.1") + &listed("10.244.3.7"), "");
}

#[test]
fn generated_balancers_neither_trip_nor_dilute_the_mass_deletion_guard() {
    let generated = |number: u8| {
        let uid = format!("uid-{number}");
        let mut balancer = balancer(&generated_name("shop", &uid), 1, &format!("203.0.113.{number}"), 80);
        balancer["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "v1", "kind": "Service", "name": "shop", "uid": uid}]);
        balancer
    };
    let generated: Vec<Value> = (20..30).map(generated).collect();
    let with_sets = |balancers: &[Value], sets: usize| {
        let mut desired = cluster(balancers, Some(shop()), &[]);
        for name in &["a", "b", "c", "d"][..sets] {
            let set = serde_json::from_value(json!({"metadata": {"name": name}, "spec": {}})).expect("a set");
            desired.objects.insert(ObjectKey::new(Kind::XdpAddressSet, "", name), Arc::new(Object::Set(set)));
        }
        desired
    };
    // In a cluster, the guard does not hold the balancer that a user wrote either.
    let all = [&generated[..], &[front()]].concat();
    for (remaining, sets, entries, held) in
        [(&[][..], 4, 4, None), (&generated[..], 1, 14, Some(3)), (&[], 1, 4, Some(3))]
    {
        let mut index = Index::default();
        plan(&mut index, with_sets(&all, 4));
        plan(&mut index, with_sets(remaining, sets));
        assert_eq!((index.state().entries.len(), index.state().mass_deletion()), (entries, held));
    }
}

#[test]
fn the_tunnel_check_replaces_a_check_that_source_ranges_would_drop() {
    for (range, port, is_kept) in [
        ("192.0.2.0/29", 80, false),
        ("192.000.002.000/29", 80, false),
        ("192.0.2.0/24", 80, true),
        ("10.0.0.0/8", 81, true),
    ] {
        let (mut checked, mut service, mut index) = (front(), shop(), Index::default());
        checked["spec"]["healthCheck"] = json!({"tcp": {"port": port}});
        service["spec"]["loadBalancerSourceRanges"] = json!([range]);
        plan(&mut index, cluster(&[checked], Some(service), &[(1, 1, 0)]));
        let planned = &index.snapshot().balancers[0];
        assert_eq!((planned.health_check.is_some(), planned.is_checked()), (is_kept, true), "{range} {port}");
    }
}
