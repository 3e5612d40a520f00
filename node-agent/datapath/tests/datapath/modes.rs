//! Tests changes of the attach mode, which briefly leave an interface without a program.

use sluice_datapath::{LinkMode, tcx};
use sluice_plan::AttachMode;
use sluice_policy::Filter;
use sluice_problem::Reason;

use crate::plans::{compile, drop_port, drop_ports, filter, with_attach};
use crate::traffic::{passes, udp};
use crate::world::{self, ip};

/// A bridge is the upper interface of its ports. While it runs a program, the kernel attaches none to a port,
/// not even the port's previous one.
#[test]
fn a_program_is_not_detached_if_it_could_not_be_reattached() {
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
        let running = world::running(&both[0]).expect("attached before the bridge's");

        let refused = apply(&["eth0", "br0"], AttachMode::Generic);
        let problem = &refused.policies[0].problems[0];
        assert_eq!(problem.reason, Reason::AttachRefused);
        assert!(problem.message.contains("an upper interface"), "{}", problem.message);
        assert_eq!(world::running(&both[0]), Some(running));

        // The first apply detaches the bridge's program, so the second can change the mode.
        apply(&["eth0"], AttachMode::Generic);
        let changed = apply(&["eth0"], AttachMode::Generic);
        let mode = changed.interfaces[0].attachment.as_ref().map(|attachment| attachment.mode);
        assert_eq!(mode, Some(LinkMode::Generic));

        apply(&["br0"], AttachMode::Auto);
        let late = apply(&["eth0", "br0"], AttachMode::Auto);
        let policy = &late.policies[0];
        let reports = if tcx() { &policy.notes } else { &policy.problems };
        assert!(reports.iter().any(|report| report.message.contains("an upper interface")), "{policy:?}");
        // With tcx, the port runs the filter at tc.
        assert_eq!(policy.interfaces.len(), if tcx() { 2 } else { 1 });
    });
}

#[test]
fn a_mode_change_is_rolled_back_if_another_interface_fails() {
    world::run(|world| {
        let eth = ["eth0", "eth1"].map(|name| world.veth(name));
        let plan = |attach, port| {
            let changed = Filter { attach, ..filter("changed", &["eth0"], vec![drop_port(port)]) };
            compile(&[changed, filter("other", &["eth1"], vec![drop_port(port)])])
        };
        let mut datapath = world.open();
        datapath.apply(&plan(sluice_policy::AttachMode::Generic, 7), &eth).unwrap();
        let running = world::running(&eth[0]);

        // Make the pin of eth1 fail, after eth0 has already changed its mode.
        let pin = world.root().join("links").join(format!("eth1-{}", eth[1].ifindex));
        std::fs::remove_file(&pin).unwrap();
        std::fs::create_dir(&pin).unwrap();
        let failed = datapath.apply(&plan(sluice_policy::AttachMode::Native, 8), &eth);
        failed.expect_err("a directory in the place of a pin");
        assert_eq!(world::running(&eth[0]), running);
        assert!(!passes("eth0", &udp(7, b"x")) && !passes("eth1", &udp(7, b"x")));
    });
}

/// Trying native mode would briefly detach the program, which mode Auto must not do.
#[test]
fn auto_keeps_generic_mode_and_explains_how_to_switch() {
    world::run(|world| {
        let eth = [world.veth("eth0")];
        let mut datapath = world.open();
        let mut apply =
            |attach| datapath.apply(&with_attach(drop_ports(&["eth0"], &[7]), attach), &eth).unwrap();
        apply(AttachMode::Generic);
        let note = apply(AttachMode::Auto).policies[0].notes[0].clone();
        assert_eq!(note.reason, Reason::GenericFallback);
        let advice = note.message.split('`').nth(1).expect("the warning has a command");
        world::command("sh", &["-c", advice]);
        assert_eq!(apply(AttachMode::Auto).policies[0].notes, []);
        apply(AttachMode::Generic);
        apply(AttachMode::Native);
        assert_eq!(apply(AttachMode::Auto).policies[0].notes, []);
    });
}
