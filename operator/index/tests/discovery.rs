//! Tests the ports and pools that the index takes from the cluster.

use std::sync::Arc;

use sluice_index::{CniSettings, Desired, Index, NodeObject};
use sluice_plan::{ControlEndpoint, FailsafeEntry, Fleet};

fn cluster(failsafe: &[u16], port: u16) -> Desired {
    let (address, mut fleet) = ([10, 0, 0, 1].into(), Fleet::default());
    let sources = vec!["192.0.2.0/24".parse().expect("a prefix")];
    fleet.failsafe.ports = failsafe
        .iter()
        .map(|&port| FailsafeEntry { sources: sources.clone(), ..FailsafeEntry::open(port, 6) })
        .collect();
    fleet.failsafe.control_endpoints.push(ControlEndpoint { address, port });
    let node = NodeObject { addresses: vec![address], api_ports: vec![port], ..NodeObject::default() };
    let pools = ["10.0.0.0/8", "172.16.0.0/16"].map(|pool| pool.parse().expect("a prefix")).into();
    let (nodes, cni) =
        (Some([("a".to_owned(), node)].into()), CniSettings { pools, ..CniSettings::default() });
    Desired { synced: true, fleet: Some(fleet), nodes, cni, ..Desired::default() }
}

#[test]
fn the_api_port_is_opened_like_6443_or_else_named() {
    for (failsafe, port, is_open) in [
        (&[6443][..], 16443, true),
        (&[6443], 443, false),
        (&[22], 16443, false),
        (&[1, 2, 3, 4, 5, 6, 7, 6443], 16443, false),
    ] {
        let mut index = Index::default();
        index.update(Arc::new(cluster(failsafe, port)));
        let entry = index.state().fleet.failsafe.ports.iter().find(|entry| entry.port == port);
        assert_eq!(entry.map(|entry| entry.sources.len()), is_open.then_some(1), "{failsafe:?} {port}");
        assert_eq!(index.join_ports(), Vec::from_iter((!is_open).then_some(port)));
    }
}

#[test]
fn a_pool_that_contains_a_node_does_not_open_the_lan() {
    let (mut index, mut desired) = (Index::default(), cluster(&[], 6443));
    index.update(Arc::new(desired.clone()));
    assert_eq!(index.state().fleet.cluster_networks, desired.cni.pools[1..]);
    assert_eq!(index.omitted_pool(), Some(desired.cni.pools[0]));
    desired.fleet.get_or_insert_default().cluster_networks.extend("10.0.0.0/24".parse::<ipnet::IpNet>());
    index.update(Arc::new(desired.clone()));
    assert_eq!(index.omitted_pool(), Some(desired.cni.pools[0]), "the nodes' subnet has no pods");
    desired.fleet.get_or_insert_default().cluster_networks.extend("10.1.0.0/16".parse::<ipnet::IpNet>());
    index.update(Arc::new(desired));
    assert_eq!(index.omitted_pool(), None);
}

#[test]
fn ports_and_pools_stay_until_they_are_read_again() {
    let (mut before, mut desired) = (Index::default(), cluster(&[6443], 16443));
    before.update(Arc::new(desired.clone()));
    let mut restarted = Index::restore(before.state().clone());
    desired.fleet.get_or_insert_default().failsafe.control_endpoints.clear();
    for (is_unread, expected) in [(true, Some(&before.state().fleet)), (false, desired.fleet.as_ref())] {
        let cni = CniSettings { pools_unread: is_unread, ..CniSettings::default() };
        restarted.update(Arc::new(Desired {
            nodes: None,
            cni,
            endpoints_unread: is_unread,
            ..desired.clone()
        }));
        assert_eq!(Some(&restarted.state().fleet), expected);
    }
}
