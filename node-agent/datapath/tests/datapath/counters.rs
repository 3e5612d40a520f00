//! Tests the ownership and lifetime of counters.

use aya::maps::{MapInfo, MapType};
use sluice_abi::Stat;
use sluice_datapath::{Counts, Datapath, SlotKey};

use crate::plans::{compile, drop_port, drop_ports, filter};
use crate::traffic::{passes, udp};
use crate::world;

fn counts(datapath: &Datapath, policy: &str, rule: &str) -> Option<Counts> {
    let key = SlotKey { policy: format!("uid-of-{policy}"), name: rule.into() };
    datapath.counters().unwrap().get(&key).copied()
}

#[test]
fn a_rule_keeps_its_count_and_a_new_one_begins_at_zero() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        datapath.apply(&drop_ports(&["eth0"], &[7, 9]), &eth).unwrap();
        let (seven, nine) = (udp(7, b"payload"), udp(9, b"x"));
        assert!(!passes("eth0", &seven) && !passes("eth0", &nine));
        let before = counts(&datapath, "edge", "port-9").unwrap();
        assert_eq!((before.drop.packets, before.drop.bytes), (1, nine.len() as u64));

        // Remove one rule and add another. The rule for port 9 only changes its position.
        datapath.apply(&drop_ports(&["eth0"], &[9, 11]), &eth).unwrap();
        assert_eq!(counts(&datapath, "edge", "port-9"), Some(before));
        assert_eq!(counts(&datapath, "edge", "port-7"), None);
        assert_eq!(
            counts(&datapath, "edge", "port-11"),
            Some(Counts::default()),
            "a new rule starts at zero"
        );

        // The same rule in another object has a separate counter.
        datapath.apply(&compile(&[filter("copy", &["eth0"], vec![drop_port(9)])]), &eth).unwrap();
        assert_eq!(counts(&datapath, "copy", "port-9"), Some(Counts::default()));
    });
}

#[test]
fn self_tests_touch_no_live_counter() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        datapath.apply(&drop_ports(&["eth0"], &[7, 9, 11]), &eth).unwrap();
        assert!(datapath.counters().unwrap().values().all(|counts| *counts == Counts::default()));
        assert_eq!(datapath.stats().unwrap().get(Stat::Packets), 0);
        assert!(passes("eth0", &udp(1, b"x")));
        assert_eq!(datapath.stats().unwrap().get(Stat::Packets), 2, "the packet and the marker");
    });
}

/// Sums the values of the pinned per-CPU arrays: the kernel allocates this much on every possible CPU.
fn bytes_per_cpu(world: &world::World) -> u64 {
    let pins = std::fs::read_dir(world.root()).unwrap().map(|entry| entry.unwrap().path());
    let maps = pins.filter(|pin| pin.is_file()).map(|pin| MapInfo::from_pin(pin).unwrap());
    let per_cpu = maps.filter(|map| map.map_type().unwrap() == MapType::PerCpuArray);
    per_cpu.map(|map| u64::from(map.max_entries()) * u64::from(map.value_size())).sum()
}

#[test]
fn counters_start_small_and_grow_without_losing_counts() {
    grow_counters(64);
}

#[test]
fn counters_fit_the_memory_limit_on_256_cpus() {
    grow_counters(256);
}

fn grow_counters(cpus: usize) {
    world::run(move |world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open().with_possible_cpus(cpus);
        assert!(bytes_per_cpu(world) < 32 << 10, "{} bytes per CPU with no policy", bytes_per_cpu(world));
        for (dropped, rules) in (1..).zip([1, 300, 1500, 5000, 1]) {
            let ports: Vec<u16> = (7..).take(rules).collect();
            datapath.apply(&drop_ports(&["eth0"], &ports), &eth).unwrap();
            assert!(!passes("eth0", &udp(7, b"x")));
            assert_eq!(counts(&datapath, "edge", "port-7").unwrap().drop.packets, dropped, "{rules} rules");
        }
        assert!(bytes_per_cpu(world) * (cpus as u64) < 180 << 20, "{} bytes per CPU", bytes_per_cpu(world));
        let state = datapath.state().clone();
        drop(datapath);
        let mut datapath = world.open_with(state);
        datapath.adopt(&drop_ports(&["eth0"], &[7]), &eth).unwrap();
        assert_eq!(counts(&datapath, "edge", "port-7").unwrap().drop.packets, 5, "after a restart");

        datapath.apply(&drop_ports(&["eth0"], &[]), &eth).unwrap();
        datapath.apply(&drop_ports(&["eth0"], &[9]), &eth).unwrap();
        assert_eq!(
            counts(&datapath, "edge", "port-9"),
            Some(Counts::default()),
            "the slot is reset in every array"
        );
        datapath.detach_all().unwrap();
        assert!(!world.root().exists());
    });
}

/// A rule keeps its high slot when the plan shrinks, and the small plan has a fast path.
#[test]
fn the_fast_path_counts_in_the_shared_array() {
    world::run(|world| {
        let (eth, frame) = ([world.veth("eth0")], udp(999, b"x"));
        let mut datapath = world.open().with_possible_cpus(256);
        datapath.apply(&drop_ports(&["eth0"], &Vec::from_iter(7..5000)), &eth).unwrap();
        assert!(!passes("eth0", &frame));
        datapath.apply(&drop_ports(&["eth0"], &[999]), &eth).unwrap();
        assert!(datapath.state().slots.iter().any(|(_, slot)| slot > 4096));
        assert!(!passes("eth0", &frame));
        let dropped = counts(&datapath, "edge", "port-999").unwrap().drop;
        assert_eq!((dropped.packets, dropped.bytes), (2, 2 * frame.len() as u64));
    });
}
