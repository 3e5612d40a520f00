//! Tests that a table altered between load and read-back fails the plan, and that the previous plan stays
//! active.

use std::assert_matches;
use std::os::fd::{AsFd, AsRawFd};
use std::path::Path;

use aya::maps::{Array, Map, MapData};
use sluice_abi::table;
use sluice_datapath::load::{LoadSpec, direct_tables::addressed};
use sluice_datapath::{Error, Mismatch};
use sluice_problem::Reason;

use crate::plans::drop_ports;
use crate::traffic::{passes, udp};
use crate::world;

const BPF_MAP_LOOKUP_ELEM: i32 = 1;
const BPF_MAP_UPDATE_ELEM: i32 = 2;

/// Changes one bit of a table's first element.
fn flip(pins: &Path, offset: usize) {
    let map = MapData::from_pin(pins.join("tables")).unwrap();
    let (fd, key) = (map.fd().as_fd().as_raw_fd(), 0u32);
    let mut value = vec![0u8; map.info().unwrap().value_size() as usize];
    for command in [BPF_MAP_LOOKUP_ELEM, BPF_MAP_UPDATE_ELEM] {
        let attributes = [fd as u64, (&raw const key) as u64, value.as_mut_ptr() as u64, 0];
        // SAFETY: the key and the value have the map's sizes.
        assert_eq!(unsafe { libc::syscall(libc::SYS_bpf, command, &raw const attributes, 32) }, 0);
        value[offset] ^= 1;
    }
}

#[test]
fn an_altered_element_is_found_in_every_table() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        let plan = drop_ports(&["eth0"], &[7]);
        datapath.apply(&plan, &eth).unwrap();
        let next = drop_ports(&["eth0"], &[7, 9]);
        let tables = addressed(&next, &LoadSpec::everything(&next)).unwrap();
        for number in [table::ENTRIES, table::ROWS, table::DIRECT, table::DPORT, table::DESTINATION_TRIE] {
            let table = tables[number].name;
            let staged = datapath.stage(&next, &eth).unwrap();
            flip(staged.pins()[0], tables[number].offset);
            let error = datapath.commit(staged).expect_err("an altered table");
            assert_eq!(error.reason(), Reason::ReadBackMismatch);
            let Error::ReadBackMismatch { interface, mismatch } = error else { panic!("{error}") };
            assert_eq!(interface, "eth0");
            assert_matches!(mismatch, Mismatch::Element { table: found, index: 0, .. } if found == table, "{table}: {mismatch}");
            assert_eq!(datapath.plan_hash(), Some(plan.hash()));
            assert!(
                !passes("eth0", &udp(7, b"x")) && passes("eth0", &udp(9, b"x")),
                "the previous plan stays active"
            );
        }
    });
}

/// Reads the map's `frozen` flag from procfs.
fn is_frozen(map: &MapData) -> bool {
    let descriptor = map.fd().as_fd().as_raw_fd();
    let facts = std::fs::read_to_string(format!("/proc/self/fdinfo/{descriptor}")).unwrap();
    facts.lines().any(|line| line.split_whitespace().eq(["frozen:", "1"]))
}

#[test]
fn committed_tables_are_frozen() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        datapath.apply(&drop_ports(&["eth0"], &[7]), &eth).unwrap();
        let dir = world.programs().pop().expect("one program");
        for table in ["tables", "REGIONS", "rodata"] {
            let map = MapData::from_pin(dir.join(table)).unwrap();
            assert!(is_frozen(&map), "{table} is not frozen");
            // If the value is a `u32`, also check that a write fails.
            if let Ok(mut map) = Array::<_, u32>::try_from(Map::Array(map)) {
                map.set(0, &1, 0).expect_err(table);
            }
        }
    });
}
