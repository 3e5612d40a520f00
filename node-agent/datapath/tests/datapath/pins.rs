//! Tests that removed or replaced pins are restored, and that unknown ones are removed.

use std::path::{Path, PathBuf};

use aya::maps::Array;
use sluice_datapath::{Datapath, Drift, SlotKey, State};

use crate::plans::drop_ports;
use crate::traffic::{passes, udp};
use crate::world;

/// The pin of the array in which a small plan counts.
const COUNTERS: &str = "counters_256";

fn pins_below(dir: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { paths.extend(pins_below(&path)) } else { paths.push(path) }
    }
    paths.sort();
    paths
}

#[test]
fn pins_are_restored_after_single_and_bulk_removal() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        datapath.apply(&drop_ports(&["eth0"], &[7]), &eth).unwrap();
        let pins = pins_below(&world.root());
        assert!(pins.len() > 30, "{pins:?}");
        for pin in &pins {
            std::fs::remove_file(pin).unwrap();
            let drifts = datapath.drift(&eth);
            assert!(drifts.iter().all(|drift| drift.what() == Some("pin_removed")), "{drifts:?}");
            assert_eq!(drifts.len(), 1, "{}", pin.display());
            let applied = datapath.interfaces_changed(&eth).unwrap().expect("a plan is active");
            assert_eq!((applied.loaded, &applied.policies[0].problems[..]), (0, &[][..]));
            assert!(pin.exists(), "{}", pin.display());
        }
        std::fs::remove_dir_all(world.root()).unwrap();
        assert!(!passes("eth0", &udp(7, b"x")), "the link is held by the process");
        datapath.interfaces_changed(&eth).unwrap();
        assert_eq!((pins_below(&world.root()), datapath.drift(&eth)), (pins, vec![]));

        let state = datapath.state().clone();
        drop(datapath);
        let mut datapath = world.open_with(state);
        let applied = datapath.adopt(&drop_ports(&["eth0"], &[7]), &eth).unwrap();
        assert_eq!(applied.loaded, 0, "the restored pins are adopted");
    });
}

#[test]
fn a_pin_of_the_wrong_object_is_replaced() {
    world::run(|world| {
        let interfaces = ["eth0", "eth1"].map(|name| world.veth(name));
        let mut datapath = world.open();
        datapath.apply(&drop_ports(&["eth0", "eth1"], &[7]), &interfaces).unwrap();
        let pins = pins_below(&world.root().join("links"));
        let [first, second] = &pins[..] else { panic!("{pins:?}") };
        std::fs::remove_file(first).unwrap();
        std::fs::hard_link(second, first).unwrap();
        assert_eq!(datapath.drift(&interfaces), [Drift::LinkUnpinned { interface: "eth0".into() }]);
        datapath.interfaces_changed(&interfaces).unwrap();
        assert_eq!(datapath.drift(&interfaces), []);
    });
}

fn pin_new_array(path: &Path) {
    Array::<_, u64>::create(1, 0).unwrap().pin(path).unwrap();
}

#[test]
fn a_map_with_another_shape_is_recreated_while_the_attached_program_filters() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let plan = drop_ports(&["eth0"], &[7]);
        let mut datapath = world.open();
        datapath.apply(&plan, &eth).unwrap();
        let state = datapath.state().clone();
        drop(datapath);
        let pin = world.root().join(COUNTERS);
        std::fs::remove_file(&pin).unwrap();
        pin_new_array(&pin);

        let mut datapath = world.open_with(state);
        assert!(!passes("eth0", &udp(7, b"counted in the lost map")));
        assert_eq!(datapath.adopt(&plan, &eth).unwrap().loaded, 1);
        assert!(!passes("eth0", &udp(7, b"counted in the new map")));
        let rule = SlotKey { policy: "uid-of-edge".into(), name: "port-7".into() };
        assert_eq!(datapath.counters().unwrap()[&rule].drop.packets, 1);
        assert_eq!(datapath.drift(&eth), []);
    });
}

#[test]
fn an_unknown_map_is_unpinned_while_the_attached_program_uses_it() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let plan = drop_ports(&["eth0"], &[7]);
        let mut datapath = world.open();
        datapath.apply(&plan, &eth).unwrap();
        let state = datapath.state().clone();
        drop(datapath);
        let pin = world.root().join("unknown");
        std::fs::rename(world.root().join(COUNTERS), &pin).unwrap();

        let mut datapath = world.open_with(state);
        assert!(!pin.exists());
        assert!(!passes("eth0", &udp(7, b"x")));
        datapath.adopt(&plan, &eth).unwrap();
        assert!(!passes("eth0", &udp(7, b"x")));
        datapath.detach_all().unwrap();
        assert!(!world.root().exists());
    });
}

#[test]
fn an_unknown_pin_stays_if_an_attached_program_depends_on_it() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        world.open().apply(&drop_ports(&["eth0"], &[7]), &eth).unwrap();
        let root = world.root();
        let name = format!("eth0-{}", eth[0].ifindex);
        std::fs::rename(root.join(format!("links/{name}")), root.join("unknown_link")).unwrap();
        std::fs::rename(root.join(format!("programs/root-{name}/slot")), root.join("unknown_slot")).unwrap();

        let _datapath = world.open();
        assert!(root.join("unknown_link").exists());
        assert!(root.join("unknown_slot").exists());
        assert!(!passes("eth0", &udp(7, b"x")));
    });
}

#[test]
fn the_map_of_another_tool_stays_at_the_top_of_the_file_system() {
    world::run(|world| {
        let pin = world.bpffs().join("of_another_tool");
        pin_new_array(&pin);
        Datapath::open(world.bpffs().to_owned(), State::default()).unwrap();
        assert!(pin.exists());
    });
}
