//! Tests that the driver gets one program, however often the active one changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use sluice_datapath::{Capture, CaptureOptions, LocalInterface, attached};
use sluice_testkit::xdp;

use crate::plans::{compile, drop_port, drop_ports, mitigation, protection};
use crate::traffic::{passes, udp};
use crate::world::{self, running};

#[test]
fn edits_floods_captures_and_restarts_leave_the_drivers_program_alone() {
    world::run(|world| {
        let (eth, mut datapath) = ([world.veth("eth0")], world.open());
        let (mut in_driver, mut active) = (BTreeSet::new(), BTreeSet::new());
        let mut record = || {
            in_driver.insert(attached(eth[0].ifindex).unwrap().unwrap().program_id);
            active.insert(running(&eth[0]).unwrap().program_id);
        };
        let flooded = compile(&[mitigation(vec![drop_port(8)]), protection(&["eth0"])]);
        for plan in [compile(&[protection(&["eth0"])]), flooded, drop_ports(&["eth0"], &[7])] {
            datapath.apply(&plan, &eth).unwrap();
            record();
        }
        datapath.set_capture(Some(Arc::new(Capture::new(CaptureOptions::default()).unwrap()))).unwrap();
        datapath.interfaces_changed(&eth).unwrap();
        record();
        drop(datapath);
        assert!(!passes("eth0", &udp(7, b"x")));
        // Without its state, an agent loads the program again, as after an upgrade.
        world.open().adopt(&drop_ports(&["eth0"], &[7]), &eth).unwrap();
        record();
        assert_eq!((in_driver.len(), active.len()), (1, 5));
    });
}

/// xdpdump needs it.
#[test]
fn the_root_has_btf() {
    world::run(|world| {
        let (eth, mut datapath) = ([world.veth("eth0")], world.open());
        datapath.apply(&drop_ports(&["eth0"], &[7]), &eth).unwrap();
        let id = attached(eth[0].ifindex).unwrap().unwrap().program_id;
        let mut programs = aya::programs::loaded_programs().flatten();
        assert!(programs.find(|program| program.id() == id).unwrap().btf_id().is_some());
    });
}

#[test]
fn an_empty_slot_is_found_and_refilled() {
    world::run(|world| {
        let (eth, mut datapath) = ([world.veth("eth0")], world.open());
        datapath.apply(&drop_ports(&["eth0"], &[7]), &eth).unwrap();
        let root = attached(eth[0].ifindex).unwrap().unwrap();
        let slot = xdp::slot(root.program_id).unwrap().to_string();
        world::command("bpftool", &["map", "delete", "id", &slot, "key", "0", "0", "0", "0"]);
        assert!(passes("eth0", &udp(7, b"x")));
        assert_eq!(datapath.drift(&eth)[0].what(), Some("program_replaced"));
        datapath.interfaces_changed(&eth).unwrap();
        assert!(!passes("eth0", &udp(7, b"x")));
        assert_eq!((attached(eth[0].ifindex).unwrap(), datapath.drift(&eth)), (Some(root), vec![]));
    });
}

#[test]
fn a_link_gains_and_loses_its_root_and_leaves_no_pins() {
    world::run(|world| {
        let (eth, mut datapath) = (world.veth("eth0"), world.open());
        for (port, is_of_pod) in (7..).zip([true, false, true, false]) {
            datapath
                .apply(&drop_ports(&["eth0"], &[port]), &[LocalInterface { is_of_pod, ..eth.clone() }])
                .unwrap();
            assert_eq!(attached(eth.ifindex).unwrap() == running(&eth), is_of_pod);
            assert!(!passes("eth0", &udp(port, b"x")));
        }
        datapath.apply(&compile(&[]), &[eth]).unwrap();
        assert_eq!(std::fs::read_dir(world.root().join("programs")).unwrap().count(), 0);
    });
}
