//! Changing the mode of attachment, for which an interface is without a program for a moment.

use sluice_datapath::{LinkMode, attached};
use sluice_plan::AttachMode;
use sluice_policy::Filter;

use crate::plans::{compile, drop_port, drop_ports, filter, with_attach};
use crate::traffic::{passes, udp};
use crate::world::{self, ip};

/// A bridge is above its ports. The kernel attaches nothing below an interface that runs a program, what was there before included.
#[test]
fn a_program_is_not_taken_off_where_none_could_follow() {
    world::run(|world| {
        let eth0 = world.veth("eth0");
        ip(&["link", "add", "br0", "type", "bridge"]);
        ip(&["link", "set", "eth0", "master", "br0"]);
        let both = [eth0, world.interface("br0")];
        let mut datapath = world.open();
        let mut apply = |names: &[&str], attach| {
            let plan = with_attach(drop_ports(names, &[7]), attach);
            datapath.apply(&plan, &both).unwrap()
        };
        apply(&["eth0", "br0"], AttachMode::Auto);
        let running = attached(both[0].ifindex).unwrap().expect("attached before the bridge's");

        let refused = apply(&["eth0", "br0"], AttachMode::Generic);
        let problem = &refused.policies[0].problems[0];
        assert_eq!(problem.reason, "AttachRefused");
        assert!(problem.detail.contains("an upper interface"), "{}", problem.detail);
        assert_eq!(attached(both[0].ifindex).unwrap(), Some(running));

        // The bridge's goes with the first of these.
        apply(&["eth0"], AttachMode::Generic);
        let changed = apply(&["eth0"], AttachMode::Generic);
        let mode = changed.interfaces[0].attachment.as_ref().map(|attachment| attachment.mode);
        assert_eq!(mode, Some(LinkMode::Generic));

        apply(&["br0"], AttachMode::Auto);
        let late = apply(&["eth0", "br0"], AttachMode::Auto);
        assert!(late.policies[0].problems[0].detail.contains("an upper interface"), "{:?}", late.policies);
    });
}

#[test]
fn a_mode_is_changed_back_where_another_interface_fails() {
    world::run(|world| {
        let eth = ["eth0", "eth1"].map(|name| world.veth(name));
        let plan = |attach, port| {
            let changed = Filter { attach, ..filter("changed", &["eth0"], vec![drop_port(port)]) };
            compile(&[changed, filter("other", &["eth1"], vec![drop_port(port)])])
        };
        let mut datapath = world.open();
        datapath.apply(&plan(sluice_policy::AttachMode::Generic, 7), &eth).unwrap();
        let running = attached(eth[0].ifindex).unwrap();

        // A link that cannot be pinned is a failure, and eth1 comes after eth0.
        let pin = world.root().join("links").join(format!("eth1-{}", eth[1].ifindex));
        std::fs::remove_file(&pin).unwrap();
        std::fs::create_dir(&pin).unwrap();
        let failed = datapath.apply(&plan(sluice_policy::AttachMode::Native, 8), &eth);
        failed.expect_err("a directory in the place of a pin");
        assert_eq!(attached(eth[0].ifindex).unwrap(), running);
        assert!(!passes("eth0", &udp(7, b"x")) && !passes("eth1", &udp(7, b"x")));
    });
}

/// To ask the driver takes the program off for a moment, which nobody wants of Auto.
#[test]
fn auto_leaves_a_program_behind_the_driver_and_says_how_to_move_it() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        let mut apply =
            |attach| datapath.apply(&with_attach(drop_ports(&["eth0"], &[7]), attach), &eth).unwrap();
        apply(AttachMode::Generic);
        let note = apply(AttachMode::Auto).policies[0].notes[0].clone();
        assert_eq!(note.reason, "GenericFallback");
        assert!(note.detail.contains("set attach.mode to Native and then back to Auto"), "{}", note.detail);
        apply(AttachMode::Native);
        assert_eq!(apply(AttachMode::Auto).policies[0].notes, []);
    });
}
