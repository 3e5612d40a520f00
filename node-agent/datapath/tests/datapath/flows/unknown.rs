//! Tests the match `connection` in a filter of a node without a protection.

use std::time::{Duration, Instant};

use sluice_datapath::{Datapath, LocalInterface};
use sluice_policy::pattern::Connection;

use super::{NODE, incoming, records, send_to};
use crate::plans::{compile, drop_port, filter};
use crate::traffic::{passes, udp_from};
use crate::world::{self, World};

#[test]
fn connection_needs_a_complete_table_and_only_unknown_admits_a_retry() {
    for connection in [Connection::Unrequested, Connection::Unknown] {
        world::run(move |world| {
            let (eth, mut datapath, mut rule) = ([world.veth("eth0")], world.open(), drop_port(9));
            rule.matches.patterns.connection = Some(connection);
            datapath.apply(&compile(&[filter("edge", &["eth0"], vec![rule])]), &eth).unwrap();
            assert!(passes("eth0", &incoming(1)));
            datapath.seed_flow_table(Instant::now()).unwrap().join().unwrap();
            assert!(records(2, "eth0") && !passes("eth0", &incoming(3)));
            std::thread::sleep(Duration::from_millis(300));
            assert_eq!(passes("eth0", &incoming(3)), connection == Connection::Unknown);
            assert_eq!(datapath.drift(&eth), []);
        });
    }
}

fn dropping_unknown(world: &World, interfaces: &[LocalInterface], ports: &[u16]) -> Datapath {
    let (mut datapath, mut rules) = (world.open(), Vec::from_iter(ports.iter().copied().map(drop_port)));
    rules.iter_mut().for_each(|rule| rule.matches.patterns.connection = Some(Connection::Unknown));
    datapath.apply(&compile(&[filter("edge", &["eth0"], rules)]), interfaces).unwrap();
    datapath.seed_flow_table(Instant::now()).unwrap().join().unwrap();
    datapath
}

fn from_port(peer: u8, port: u16) -> Vec<u8> {
    let mut frame = incoming(peer);
    frame[34..36].copy_from_slice(&port.to_be_bytes());
    frame
}

#[test]
fn a_resolver_gets_in_although_each_query_has_a_new_port() {
    world::run(|world| {
        let _datapath = dropping_unknown(world, &[world.veth("eth0")], &[9]);
        send_to(1, "eth0");
        assert!(
            (1..100).all(|port| passes("eth0", &from_port(1, port))),
            "the node has answered this one before"
        );
        assert!(!passes("eth0", &from_port(2, 1)));
        std::thread::sleep(Duration::from_millis(300));
        assert!(passes("eth0", &from_port(2, 2)));
    });
}

#[test]
fn a_flow_that_the_node_forwards_is_known() {
    world::run(|world| {
        let eth = [world.veth("eth0"), LocalInterface { has_subnet: true, ..world.veth("eth1") }];
        let datagram = |peer| udp_from([192, 0, 2, peer], NODE, 7, b"transit");
        let mut datapath = dropping_unknown(world, &eth, &[9]);
        world::command("tc", &["qdisc", "replace", "dev", "eth0", "clsact"]);
        let forward = "filter add dev eth0 ingress u32 match u32 0 0 action mirred egress redirect dev eth1";
        world::command("tc", &forward.split(' ').collect::<Vec<_>>());
        assert!(passes("eth0", &datagram(1)));

        let mut rule = drop_port(7);
        rule.matches.patterns.connection = Some(Connection::Unrequested);
        datapath.apply(&compile(&[filter("edge", &["eth0"], vec![rule])]), &eth).unwrap();
        assert!(passes("eth0", &datagram(1)) && !passes("eth0", &datagram(2)));
    });
}
