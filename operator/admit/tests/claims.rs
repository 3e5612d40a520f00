//! Virtual addresses and who gets them.

use std::collections::BTreeMap;

use sluice_admit::{Claim, Taken, admit_balancer, grant_claims};
use sluice_crds::XdpLoadBalancer;
use sluice_policy::{AddressPool, Balancer, VipPort};
use sluice_problem::Reason;

/// Its uid is its name.
fn balancer(namespace: &str, name: &str, created: i64, address: &str) -> Balancer {
    let yaml = format!(
        "metadata: {{namespace: {namespace}, name: {name}, uid: {name}}}\nspec:\n  addresses: [{address}]\n  \
         ports: [{{name: http, protocol: TCP, port: 80}}]\n  interfaces: {{names: [eth0]}}\n  \
         backends: {{static: [{{address: 192.0.2.11}}]}}\n"
    );
    let yaml = format!("apiVersion: sluice.dev/v1alpha1\nkind: XdpLoadBalancer\n{yaml}");
    let api_balancer: XdpLoadBalancer = serde_saphyr::from_str(&yaml).expect("a balancer");
    Balancer { created, ..admit_balancer(&api_balancer).expect("a good balancer") }
}

fn pool(prefix: &str, namespaces: &[&str]) -> AddressPool {
    let namespaces = namespaces.iter().map(|name| (*name).to_owned()).collect();
    (&sluice_plan::AddressPool { name: "public".into(), prefixes: vec![prefix.to_owned()], namespaces })
        .into()
}

fn refused(
    claims: &[Balancer],
    pools: &[AddressPool],
    taken: &Taken,
) -> BTreeMap<String, (&'static str, String)> {
    let claims = claims.iter().map(|newest| Claim { newest, active: None });
    let refused = grant_claims(claims, pools, taken).rejected;
    refused.into_iter().map(|(uid, why)| (uid.to_owned(), (why.reason().name(), why.to_string()))).collect()
}

#[test]
fn namespaces_share_an_address_only_within_a_group_of_its_pool() {
    let mut claims =
        [("web", 10), ("git", 20), ("zoo", 30)].map(|(name, age)| balancer(name, name, age, "203.0.113.10"));
    claims[1].ports[0].port = 22;
    claims[2].ports[0].port = 25;
    let sharing = [["web", "git"], ["git", "zoo"]].map(|group| group.map(str::to_owned).into()).into();
    let pools = [AddressPool { sharing, ..pool("203.0.113.0/24", &[]) }];
    assert_eq!(Vec::from_iter(refused(&claims, &pools, &Taken::new()).into_keys()), ["zoo"]);
}

#[test]
fn the_older_claim_wins_and_the_error_names_it() {
    let claims = [balancer("web", "a-new", 20, "203.0.113.10"), balancer("web", "z-old", 10, "203.0.113.10")];
    let refused = refused(&claims, &[pool("203.0.113.0/24", &[])], &Taken::new());
    assert_eq!(refused.keys().collect::<Vec<_>>(), ["a-new"]);
    let (reason, message) = &refused["a-new"];
    assert_eq!(*reason, "Conflict");
    assert!(message.contains("203.0.113.10") && message.contains("XdpLoadBalancer/web/z-old"), "{message}");
}

#[test]
fn the_name_decides_between_claims_of_equal_age() {
    let claims = [balancer("web", "b", 10, "203.0.113.10"), balancer("web", "a", 10, "203.0.113.10")];
    let refused = refused(&claims, &[pool("203.0.113.0/24", &[])], &Taken::new());
    assert_eq!(refused.keys().collect::<Vec<_>>(), ["b"]);
}

#[test]
fn a_rejected_claim_blocks_no_other_claim() {
    let claims = [balancer("mail", "old", 10, "203.0.113.10"), balancer("web", "new", 20, "203.0.113.10")];
    let refused = refused(&claims, &[pool("203.0.113.0/24", &["web"])], &Taken::new());
    assert_eq!(refused.keys().collect::<Vec<_>>(), ["old"]);
}

#[test]
fn an_address_must_lie_in_a_pool_of_its_namespace() {
    let claim = [balancer("web", "shop", 0, "203.0.113.10")];
    let here = pool("203.0.113.0/24", &["web"]);
    assert!(refused(&claim, &[pool("198.51.100.0/24", &[]), here], &Taken::new()).is_empty());
    for pools in [vec![], vec![pool("203.0.113.0/24", &["mail"])], vec![pool("203.0.113.128/25", &["web"])]] {
        let refused = refused(&claim, &pools, &Taken::new());
        let (reason, message) = &refused["shop"];
        assert_eq!(*reason, "AddressNotGranted", "{pools:?}");
        assert!(message.contains("namespace web"), "{message}");
    }
}

#[test]
fn an_address_of_a_node_is_not_granted() {
    let taken = Taken::from([("203.0.113.10".parse().expect("an address"), "node edge-1".to_owned().into())]);
    let refused =
        refused(&[balancer("web", "shop", 0, "203.0.113.10")], &[pool("203.0.113.0/24", &[])], &taken);
    let (reason, message) = &refused["shop"];
    assert_eq!(*reason, "AddressInUse");
    assert!(message.contains("203.0.113.10: belongs to node edge-1"), "{message}");
}

/// Address that the balancer has in the end, and whether its newest version was refused.
fn outcome(claims: &[Claim], uid: &str, taken: &Taken) -> (Option<String>, bool) {
    let grants = grant_claims(claims.iter().copied(), &[pool("203.0.113.0/24", &[])], taken);
    let granted = grants.granted.get(uid).map(|balancer| balancer.addresses[0].to_string());
    (granted, grants.rejected.contains_key(uid))
}

#[test]
fn the_active_version_keeps_its_address_while_the_newest_is_rejected() {
    let [good, bad] = ["203.0.113.10", "198.51.100.1"].map(|address| balancer("web", "shop", 10, address));
    let younger = balancer("web", "also", 20, "203.0.113.10");
    let claims = [Claim { newest: &bad, active: Some(&good) }, Claim { newest: &younger, active: None }];
    let nobody = Taken::new();
    assert_eq!(outcome(&claims, "shop", &nobody), (Some("203.0.113.10".to_owned()), true));
    assert_eq!(outcome(&claims, "also", &nobody), (None, true), "the address is not free");
    let never = [Claim { newest: &bad, active: None }];
    assert_eq!(outcome(&never, "shop", &nobody), (None, true));
}

#[test]
fn the_active_version_is_withdrawn_if_its_own_claim_fails() {
    let [good, bad] = ["203.0.113.10", "198.51.100.1"].map(|address| balancer("web", "shop", 10, address));
    let claim = Claim { newest: &bad, active: Some(&good) };
    let taken = Taken::from([("203.0.113.10".parse().expect("an address"), "node edge-1".to_owned().into())]);
    assert_eq!(outcome(&[claim], "shop", &taken), (None, true));
    let older = balancer("web", "older", 5, "203.0.113.10");
    let claims = [claim, Claim { newest: &older, active: None }];
    assert_eq!(outcome(&claims, "shop", &Taken::new()), (None, true));
    assert_eq!(outcome(&claims, "older", &Taken::new()), (Some("203.0.113.10".to_owned()), false));
}

/// A balancer on 203.0.113.10 with one entry for each `(protocol, first port, last port)`.
fn sharing(namespace: &str, name: &str, created: i64, ports: &[(u8, u16, u16)]) -> Balancer {
    let port = |&(protocol, port, end): &(u8, u16, u16)| VipPort {
        name: format!("p{port}"),
        protocol,
        port,
        end_port: (end > port).then_some(end),
    };
    Balancer { ports: ports.iter().map(port).collect(), ..balancer(namespace, name, created, "203.0.113.10") }
}

#[test]
fn a_vip_is_shared_within_a_namespace_on_disjoint_ports() {
    let new = |ports: &[(u8, u16, u16)]| sharing("web", "new", 20, ports);
    let (mut other_nodes, mut other_interfaces) = (new(&[(6, 443, 443)]), new(&[(6, 443, 443)]));
    other_nodes.nodes.match_labels.insert("role".into(), "edge".into());
    other_interfaces.interfaces.default_route = true;
    let many = |count: u16| new(&(0..count).map(|at| (6, 1000 + at, 0)).collect::<Vec<_>>());
    for (newer, expected) in [
        (new(&[(6, 91, 99), (17, 80, 90)]), None),
        (many(63), None),
        (new(&[(6, 90, 99)]), Some("90/TCP of 203.0.113.10 is used by XdpLoadBalancer/web/old")),
        (new(&[(6, 1, 1000)]), Some("80/TCP of 203.0.113.10")),
        (sharing("mail", "new", 20, &[(6, 25, 25)]), Some("claimed by the older XdpLoadBalancer/web/old")),
        (other_nodes, Some("spec.nodeSelector: differs from that of XdpLoadBalancer/web/old")),
        (other_interfaces, Some("spec.interfaces: differs")),
        (many(64), Some("would have 65 port entries")),
    ] {
        let claims = [sharing("web", "old", 10, &[(6, 80, 90)]), newer];
        let refused = refused(&claims, &[pool("203.0.113.0/24", &[])], &Taken::new());
        match expected {
            None => assert!(refused.is_empty(), "{refused:?}"),
            Some(text) => {
                assert!(refused["new"].0 == "Conflict" && refused["new"].1.contains(text), "{refused:?}")
            }
        }
    }
}

#[test]
fn a_service_shares_its_address_with_its_own_balancer_and_namespace_only() {
    let mut own = sharing("web", "own", 20, &[(6, 80, 80)]);
    own.options.service = Some("shop".into());
    let claims =
        [sharing("web", "beside", 10, &[(6, 22, 22)]), sharing("mail", "far", 5, &[(6, 25, 25)]), own];
    let rejected = |claims: &[Balancer], owner: &str| {
        let taken = Taken::from([("203.0.113.10".parse().expect("an address"), owner.to_owned().into())]);
        refused(claims, &[pool("203.0.113.0/24", &[])], &taken).into_keys().collect::<Vec<_>>()
    };
    assert_eq!(rejected(&claims, "Service web/shop"), ["far"]);
    assert_eq!(rejected(&claims[..2], "Service web/shop"), ["beside", "far"]);
    for owner in ["Service web2/shop", "Pod web/shop", "node edge-1"] {
        assert_eq!(rejected(&claims, owner), ["beside", "far", "own"], "{owner}");
    }
}

#[test]
fn a_shared_vip_changes_its_interfaces_once_both_balancers_agree() {
    let old = balancer("web", "old", 10, "203.0.113.10");
    let mut young = balancer("web", "young", 20, "203.0.113.10");
    young.ports[0].port = 443;
    let edited = |active: &Balancer| {
        let mut edited = active.clone();
        edited.object.generation += 1;
        edited.interfaces.names = vec!["eth1".to_owned()];
        edited
    };
    let (new_old, new_young, pools) = (edited(&old), edited(&young), [pool("203.0.113.0/24", &[])]);
    for (newest, expected) in [
        ([&new_old, &young], [&old, &young]),
        ([&old, &new_young], [&old, &young]),
        ([&new_old, &new_young], [&new_old, &new_young]),
    ] {
        let claims = newest
            .into_iter()
            .zip([&old, &young])
            .map(|(newest, active)| Claim { newest, active: Some(active) });
        let granted = grant_claims(claims, &pools, &Taken::new()).granted;
        assert_eq!(Vec::from_iter(granted.into_values()), expected);
    }
}

#[test]
fn another_namespace_cannot_take_the_vip_of_a_running_balancer() {
    let (shop, before) =
        (balancer("web", "shop", 2, "203.0.113.10"), balancer("zoo", "old", 1, "203.0.113.11"));
    let edited = Balancer { addresses: shop.addresses.clone(), ..before.clone() };
    let claims =
        [Claim { newest: &shop, active: Some(&shop) }, Claim { newest: &edited, active: Some(&before) }];
    let listed =
        sluice_admit::Owner::Service { namespace: "zoo".into(), name: "x".into(), is_external: true };
    for taken in [Taken::new(), [(shop.addresses[0], listed)].into()] {
        let grants = grant_claims(claims, &[pool("203.0.113.0/24", &[])], &taken);
        assert_eq!(grants.granted[shop.object.uid.as_str()], &shop);
        assert_eq!(grants.granted[before.object.uid.as_str()], &before);
        assert_eq!(grants.rejected[before.object.uid.as_str()].reason(), Reason::AddressInUse);
    }
}
