//! Tests which changes wait for the node's turn on a NIC that resets its link.

use sluice_datapath::{Datapath, LocalInterface, attached};
use sluice_plan::AttachMode;

use crate::plans::{compile, drop_ports, with_attach};
use crate::traffic::{passes, udp};
use crate::world::{self, World};

fn physical(world: &World, name: &str) -> LocalInterface {
    LocalInterface { resets_link: true, ..world.veth(name) }
}

fn take_turn(datapath: &mut Datapath, interfaces: &[LocalInterface]) {
    assert_eq!((datapath.waiting_interfaces().len(), datapath.drift(interfaces)), (1, vec![]));
    datapath.set_has_turn(true);
    datapath.interfaces_changed(interfaces).unwrap();
    datapath.set_has_turn(false);
    assert!(datapath.waiting_interfaces().is_empty());
}

#[test]
fn the_first_attach_and_the_last_detach_wait_for_a_turn_even_across_a_restart() {
    world::run(|world| {
        let (eth, mut datapath) = ([physical(world, "eth0")], world.open());
        for (plan, will_filter) in [(drop_ports(&["eth0"], &[7]), true), (compile(&[]), false)] {
            let before = attached(eth[0].ifindex).unwrap();
            datapath.apply(&plan, &eth).unwrap();
            datapath.interfaces_changed(&eth).unwrap();
            datapath = world.open_with(datapath.state().clone());
            datapath.adopt(&plan, &eth).unwrap();
            assert_eq!(attached(eth[0].ifindex).unwrap(), before);
            assert!(passes("eth0", &udp(7, b"x")));
            take_turn(&mut datapath, &eth);
            assert_eq!(attached(eth[0].ifindex).unwrap().is_some(), will_filter);
        }
    });
}

#[test]
fn a_boot_an_edit_a_new_nic_and_a_returning_policy_do_not_wait() {
    world::run(|world| {
        let (eth, mut datapath) = (["eth0", "eth1"].map(|name| physical(world, name)), world.open());
        let plan = |port| drop_ports(&["eth0", "eth1"], &[port]);
        datapath.adopt(&plan(7), &eth[..1]).unwrap();
        datapath.interfaces_changed(&eth).unwrap();
        assert!(!passes("eth0", &udp(7, b"x")) && !passes("eth1", &udp(7, b"x")));
        datapath.apply(&plan(8), &eth).unwrap();
        assert!(!passes("eth0", &udp(8, b"x")));
        datapath.apply(&compile(&[]), &eth).unwrap();
        datapath.apply(&plan(9), &eth).unwrap();
        assert!(!passes("eth0", &udp(9, b"x")) && datapath.waiting_interfaces().is_empty());
    });
}

#[test]
fn a_filter_keeps_running_while_its_change_of_mode_or_hook_waits() {
    let generic = with_attach(drop_ports(&["eth0"], &[7]), AttachMode::Generic);
    let mut at_tc = drop_ports(&["eth0"], &[7]);
    at_tc.filters.parts[0].hook = sluice_plan::Hook::TcIngress;
    for before in [generic, at_tc] {
        world::run(move |world| {
            let (eth, mut datapath) = ([physical(world, "eth0")], world.open());
            let running = datapath.apply(&before, &eth).unwrap().interfaces.remove(0).attachment;
            let applied =
                datapath.apply(&with_attach(drop_ports(&["eth0"], &[8]), AttachMode::Native), &eth).unwrap();
            assert!(
                running.is_some() && applied.interfaces.iter().any(|outcome| outcome.attachment == running)
            );
            take_turn(&mut datapath, &eth);
            assert!(!passes("eth0", &udp(8, b"x")));
            assert_eq!(std::fs::read_dir(world.root().join("links")).unwrap().count(), 1);
        });
    }
}
