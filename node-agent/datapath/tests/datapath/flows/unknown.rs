//! Tests the match `connection` in a filter of a node without a protection.

use std::time::{Duration, Instant};

use sluice_policy::pattern::Connection;

use super::{incoming, records};
use crate::plans::{compile, drop_port, filter};
use crate::traffic::passes;
use crate::world;

#[test]
fn it_matches_once_the_table_is_complete_and_only_unknown_admits_a_retry() {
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
