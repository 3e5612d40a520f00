//! Tests attaching to real interfaces, and the errors when that fails.

use std::assert_matches;
use std::os::unix::fs::MetadataExt;

use sluice_abi::MAX_STRAIGHT;
use sluice_datapath::{Drift, Error, LinkMode, LocalInterface, attached};
use sluice_plan::AttachMode;
use sluice_problem::{Problem, Reason};

use crate::plans::{compile, drop_port, drop_ports, filter, with_attach};
use crate::traffic::{passes, udp};
use crate::world::{self, ip};

#[test]
fn a_rule_drops_real_packets_in_the_driver() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        let plan = drop_ports(&["eth0"], &[7]);
        let applied = datapath.apply(&plan, &eth).unwrap();
        println!("first apply: {:?}", applied.took);
        assert!(!passes("eth0", &udp(7, b"x")));
        assert!(passes("eth0", &udp(8, b"x")));

        let outcome = &applied.interfaces[0];
        assert_eq!(outcome.attachment.as_ref().map(|attachment| attachment.mode), Some(LinkMode::Native));
        assert_eq!(applied.read_back.map(|read| read.plan_hash), Some(plan.hash()));
        assert_eq!(applied.policies[0].interfaces, applied.interfaces);
        assert!(applied.policies[0].problems.is_empty());
    });
}

#[test]
fn each_interface_runs_the_filters_that_select_it() {
    world::run(|world| {
        let interfaces = ["eth0", "eth1", "eth2"].map(|name| world.veth(name));
        let plan = compile(&[
            filter("a", &["eth0"], vec![drop_port(7)]),
            filter("b", &["eth0", "eth1"], vec![drop_port(9)]),
        ]);
        let applied = world.open().apply(&plan, &interfaces).unwrap();
        assert_eq!(applied.loaded, 2);
        let dropped = |name| [7, 9].map(|port| !passes(name, &udp(port, b"x")));
        assert_eq!(["eth0", "eth1", "eth2"].map(dropped), [[true, true], [false, true], [false, false]]);
        assert_eq!(attached(interfaces[2].ifindex).unwrap(), None, "nothing selects eth2");
    });
}

#[test]
fn attach_mode_switches_between_generic_and_native() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        for (attach, mode) in [
            (AttachMode::Generic, LinkMode::Generic),
            (AttachMode::Native, LinkMode::Native),
            (AttachMode::Generic, LinkMode::Generic),
        ] {
            let applied = datapath.apply(&with_attach(drop_ports(&["eth0"], &[7]), attach), &eth).unwrap();
            assert_eq!(applied.interfaces[0].attachment.as_ref().unwrap().mode, mode);
            assert!(!passes("eth0", &udp(7, b"x")));
        }
    });
}

/// A bridge has no native XDP.
#[test]
fn without_driver_support_native_fails_and_auto_falls_back() {
    world::run(|world| {
        ip(&["link", "add", "br0", "type", "bridge"]);
        let bridge = [world.interface("br0")];
        let mut datapath = world.open();
        let plan = drop_ports(&["br0"], &[7]);

        let native = datapath.apply(&with_attach(plan.clone(), AttachMode::Native), &bridge).unwrap();
        assert_eq!(native.policies[0].problems[0].reason, Reason::AttachRefused);
        assert_eq!(attached(bridge[0].ifindex).unwrap(), None);

        let auto = datapath.apply(&plan, &bridge).unwrap();
        assert!(auto.policies[0].problems.is_empty());
        let note = &auto.policies[0].notes[0];
        assert_eq!(note.reason, Reason::GenericFallback);
        assert!(note.message.contains("br0") && note.message.contains("no native XDP"), "{}", note.message);
    });
}

/// A veth rejects XDP when its peer has more transmit queues than it has receive queues.
#[test]
fn a_rejected_attach_reports_the_drivers_own_reason() {
    world::run(|world| {
        ip(&[
            "link",
            "add",
            "eth0",
            "numrxqueues",
            "1",
            "type",
            "veth",
            "peer",
            "name",
            "xeth0",
            "numtxqueues",
            "4",
        ]);
        world::command("ethtool", &["-L", "xeth0", "tx", "4"]);
        let eth = [world.interface("eth0")];
        let plan = with_attach(drop_ports(&["eth0"], &[7]), AttachMode::Native);
        let applied = world.open().apply(&plan, &eth).unwrap();
        let problem = &applied.policies[0].problems[0];
        assert_eq!(problem.reason, Reason::NoTxQueues);
        assert!(problem.message.contains("rx queues not less than peer tx queues"), "{}", problem.message);
        assert_eq!(attached(eth[0].ifindex).unwrap(), None);
    });
}

/// Each attempt at native mode briefly detaches the program. That creates a new link, which the test detects
/// by the pin's inode.
#[test]
fn a_rejected_mode_is_not_retried_until_the_mtu_changes() {
    world::run(|world| {
        ip(&["link", "add", "br0", "type", "bridge"]);
        let bridge = [world.interface("br0")];
        let mut datapath = world.open();
        let plan = |attach| with_attach(drop_ports(&["br0"], &[7]), attach);
        datapath.apply(&plan(AttachMode::Generic), &bridge).unwrap();
        let pin = || {
            let mut pins = std::fs::read_dir(world.root().join("links")).unwrap();
            pins.next().unwrap().unwrap().metadata().unwrap().ino()
        };
        let refused = datapath.apply(&plan(AttachMode::Native), &bridge).unwrap();
        assert_eq!(refused.policies[0].problems[0].reason, Reason::AttachRefused);
        let before = pin();
        let again = datapath.interfaces_changed(&bridge).unwrap().expect("a plan is active");
        assert_eq!((again.interfaces, pin()), (refused.interfaces, before));
        let smaller = LocalInterface { mtu: 1400, ..bridge[0].clone() };
        datapath.interfaces_changed(&[smaller]).unwrap();
        assert_ne!(pin(), before, "the mode is retried after an MTU change");
    });
}

#[test]
fn a_missing_interface_is_reported_and_does_not_block_others() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        let plan = drop_ports(&["eth0", "eth9"], &[7]);
        let applied = datapath.apply(&plan, &eth).unwrap();
        let policy = &applied.policies[0];
        assert_eq!(policy.problems[0].reason, Reason::InterfaceMissing);
        assert!(policy.problems[0].message.contains("eth9"));
        assert_eq!(policy.interfaces.len(), 1);
        assert_eq!(policy.interfaces[0].name, "eth0");

        let late = world.veth("eth9");
        assert!(passes("eth9", &udp(7, b"x")));
        let applied =
            datapath.interfaces_changed(&[eth[0].clone(), late]).unwrap().expect("a plan is active");
        assert!(applied.policies[0].problems.is_empty());
        assert_eq!(applied.loaded, 0, "the program of eth0 serves eth9 too");
        assert!(!passes("eth9", &udp(7, b"x")));
    });
}

/// A pod's interface can disappear between being listed and being attached to.
#[test]
fn an_interface_removed_during_apply_is_not_an_error() {
    world::run(|world| {
        let eth = ["eth0", "eth1", "eth2"].map(|name| world.veth(name));
        let mut datapath = world.open();
        datapath.apply(&drop_ports(&["eth0", "eth1"], &[7]), &eth).unwrap();
        ip(&["link", "del", "eth1"]);
        ip(&["link", "del", "eth2"]);
        let applied = datapath.apply(&drop_ports(&["eth0", "eth1", "eth2"], &[8]), &eth).unwrap();
        let policy = &applied.policies[0];
        assert!(policy.problems.is_empty(), "{policy:?}");
        assert_eq!((policy.interfaces.len(), policy.interfaces[0].name.as_str()), (1, "eth0"));
        assert!(!passes("eth0", &udp(8, b"x")));
    });
}

#[test]
fn a_recreated_interface_is_protected_again() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        datapath.apply(&drop_ports(&["eth0"], &[7]), &eth).unwrap();
        ip(&["link", "del", "eth0"]);
        let gone = Drift::InterfaceGone { interface: "eth0".into() };
        assert_eq!(datapath.drift(&eth), [gone]);
        assert!(datapath.interfaces_changed(&[]).unwrap().expect("a plan").interfaces.is_empty());

        let again = [world.veth("eth0")];
        assert_eq!(datapath.drift(&again), [Drift::OtherInterfaces]);
        let applied = datapath.interfaces_changed(&again).unwrap().expect("a plan is active");
        assert_eq!(applied.loaded, 0, "the loaded program is reused");
        assert!(!passes("eth0", &udp(7, b"x")));
        assert_eq!(std::fs::read_dir(world.root().join("links")).unwrap().count(), 1);
        assert!(datapath.drift(&again).is_empty());
    });
}

/// Another interface with a different filter exists throughout.
#[test]
fn a_recreated_interface_gets_its_own_program_back() {
    world::run(|world| {
        let [eth0, eth1] = ["eth0", "eth1"].map(|name| world.veth(name));
        let filters = [("a", "eth0", 7), ("b", "eth1", 9)];
        let filters =
            filters.map(|(name, interface, port)| filter(name, &[interface], vec![drop_port(port)]));
        let mut datapath = world.open();
        assert_eq!(datapath.apply(&compile(&filters), &[eth0.clone(), eth1]).unwrap().loaded, 2);
        ip(&["link", "del", "eth1"]);
        datapath.interfaces_changed(std::slice::from_ref(&eth0)).unwrap();
        let again = [eth0, world.veth("eth1")];
        let applied = datapath.interfaces_changed(&again).unwrap().expect("a plan is active");
        assert_eq!(applied.loaded, 0, "the loaded program is reused");
        assert!(!passes("eth0", &udp(7, b"x")) && !passes("eth1", &udp(9, b"x")));
    });
}

#[test]
fn a_renamed_interface_is_selected_by_its_new_name() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        datapath.apply(&drop_ports(&["eth0"], &[7]), &eth).unwrap();
        ip(&["link", "set", "eth0", "down"]);
        ip(&["link", "set", "eth0", "name", "wan.1"]);
        ip(&["link", "set", "wan.1", "up"]);
        let renamed = world.interface("wan.1");
        let found = datapath.drift(std::slice::from_ref(&renamed));
        let expected = Drift::InterfaceRenamed { interface: "wan.1".into(), from: "eth0".into() };
        assert_eq!(found, [expected, Drift::OtherInterfaces]);
        datapath.interfaces_changed(std::slice::from_ref(&renamed)).unwrap();
        assert_eq!(attached(renamed.ifindex).unwrap(), None, "no policy selects wan.1");
        datapath.apply(&drop_ports(&["wan.1"], &[7]), std::slice::from_ref(&renamed)).unwrap();
        assert!(attached(renamed.ifindex).unwrap().is_some());
    });
}

#[test]
fn an_unsuitable_nic_is_rejected_with_the_preflight_message() {
    world::run(|world| {
        let refusal =
            Problem { reason: Reason::LroOn, message: "turn it off: ethtool -K eth0 lro off".into() };
        let eth = [LocalInterface { rejection: Some(refusal), ..world.veth("eth0") }];
        // Mode Auto would fall back to tc.
        let plan = with_attach(drop_ports(&["eth0"], &[7]), AttachMode::Native);
        let applied = world.open().apply(&plan, &eth).unwrap();
        let problem = &applied.policies[0].problems[0];
        assert_eq!(problem.reason, Reason::LroOn);
        assert!(problem.message.contains("ethtool -K eth0 lro off"));
        assert_eq!(attached(eth[0].ifindex).unwrap(), None);
    });
}

#[test]
fn policies_that_are_gone_are_detached_and_uninstalling_leaves_nothing() {
    world::run(|world| {
        let interfaces = ["eth0", "eth1"].map(|name| world.veth(name));
        let mut datapath = world.open();
        datapath.apply(&drop_ports(&["eth0", "eth1"], &[7]), &interfaces).unwrap();
        datapath.apply(&drop_ports(&["eth1"], &[7]), &interfaces).unwrap();
        assert!(passes("eth0", &udp(7, b"x")) && !passes("eth1", &udp(7, b"x")));

        assert_eq!(datapath.detach_all().unwrap(), [interfaces[1].ifindex]);
        assert!(passes("eth1", &udp(7, b"x")));
        assert!(!world.root().exists());
    });
}

#[test]
fn a_corrupt_plan_is_rejected_and_the_previous_stays_active() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        let plan = drop_ports(&["eth0"], &[7]);
        datapath.apply(&plan, &eth).unwrap();
        // Use too many rules to inline, so that the plan has rows.
        let mut damaged = drop_ports(&["eth0"], &Vec::from_iter(100..=100 + MAX_STRAIGHT as u16));
        damaged.filters.tables.direct.fill(0xff);
        let error = datapath.apply(&damaged, &eth).expect_err("a row that is not there");
        assert_matches!(error, Error::InvalidPlan { .. }, "{error}");
        assert_eq!(datapath.plan_hash(), Some(plan.hash()));
        assert!(!passes("eth0", &udp(7, b"x")));
    });
}
