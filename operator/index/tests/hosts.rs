//! Tests the addresses that sets and `adminNetworks` get from a name whose answers change.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use serde_json::json;
use sluice_crds::{Kind, XdpAddressSet};
use sluice_index::{Desired, HostAnswer, Index, Object, ObjectKey};
use sluice_plan::{AdminNetwork, Fleet};

const NAME: &str = "mirror.example.org";

/// Returns an index that has the name in the set `mirror` and in `adminNetworks`.
fn index() -> Index {
    let set = XdpAddressSet::new("mirror", serde_json::from_value(json!({"hosts": [NAME]})).expect("a spec"));
    let objects = [(ObjectKey::new(Kind::XdpAddressSet, "", "mirror"), Arc::new(Object::Set(set)))].into();
    let fleet = Fleet { admin_networks: vec![AdminNetwork::Host(NAME.to_owned())], ..Fleet::default() };
    let mut index = Index::default();
    index.update(Arc::new(Desired { synced: true, objects, fleet: Some(fleet), ..Desired::default() }));
    index
}

fn address(host: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, host])
}

fn answer(index: &mut Index, host: u8, seconds: i64) {
    let records = HostAnswer::Records { addresses: vec![address(host)], ttl: Duration::from_secs(5) };
    index.set_host(NAME, &[records, HostAnswer::NoRecords], seconds * 1000);
}

#[test]
fn a_set_has_all_addresses_of_a_rotating_name_and_admin_networks_only_the_latest() {
    let mut index = index();
    for (host, seconds) in [(50, 0), (51, 5), (52, 10), (53, 15), (50, 20)] {
        answer(&mut index, host, seconds);
    }
    let snapshot = index.snapshot();
    assert!((50..54).all(|host| snapshot.sets["mirror"].addresses.contains(address(host))));
    assert_eq!(Vec::from_iter(snapshot.fleet.admin_prefixes()), [IpNet::from(address(50))]);
}

#[test]
fn a_deleted_name_loses_its_access_and_an_unanswered_one_keeps_it() {
    for (later_answer, expected) in
        [(HostAnswer::NoSuchName, 0), (HostAnswer::Failed("timed out".to_owned()), 1)]
    {
        let mut index = index();
        answer(&mut index, 50, 0);
        assert!(index.set_host(NAME, &[later_answer.clone(), later_answer], 86_400_000));
        let snapshot = index.snapshot();
        assert_eq!(snapshot.sets["mirror"].addresses.len(), expected);
        assert_eq!(snapshot.fleet.admin_prefixes().count(), expected);
    }
}
