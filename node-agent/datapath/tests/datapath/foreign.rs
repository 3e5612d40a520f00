//! Tests an interface with a foreign XDP program, whose link is pinned in another directory.

use std::assert_matches;
use std::sync::atomic::{AtomicBool, Ordering};

use sluice_datapath::{Applied, AttachedMode, Datapath, Error, LinkMode, LocalInterface, State, attached};
use sluice_plan::AttachMode;
use sluice_policy::Action;
use sluice_problem::Reason;

use crate::plans::{compile, drop_port, drop_ports, filter, protection, rule, with_attach};
use crate::tc::{HERE, THERE, host, is_received, socket};
use crate::traffic::{Wire, passes, udp, udp_from};
use crate::world::{self, World};

#[test]
fn a_foreign_program_is_reported_and_not_displaced() {
    for (mode, place) in
        [(AttachMode::Native, AttachedMode::Native), (AttachMode::Generic, AttachedMode::Generic)]
    {
        world::run(move |world| {
            let interfaces = ["eth0", "eth1"].map(|name| world.veth(name));
            let mut other = Datapath::open(world.bpffs().join("other"), State::default()).unwrap();
            other.apply(&with_attach(drop_ports(&["eth0"], &[9]), mode), &interfaces).unwrap();
            let before = attached(interfaces[0].ifindex).unwrap().expect("the foreign program");
            assert_eq!(before.place, place);

            let mut ours = world.open();
            // Only mode Auto falls back to tc.
            let plan = with_attach(drop_ports(&["eth0", "eth1"], &[7]), AttachMode::Native);
            let applied = ours.apply(&plan, &interfaces).unwrap();
            let policy = &applied.policies[0];
            assert_eq!(policy.interfaces.len(), 1);
            assert_eq!(policy.interfaces[0].name, "eth1", "the other interface is served");
            let problem = &policy.problems[0];
            assert_eq!(problem.reason, Reason::ForeignProgram);
            let fix = format!("`rm -r {}`", world.bpffs().join("other").display());
            for part in ["eth0", "another Sluice", &format!("id {}", before.program_id), &fix] {
                assert!(problem.message.contains(part), "{part} in {}", problem.message);
            }
            assert_eq!(attached(interfaces[0].ifindex).unwrap(), Some(before));
            assert!(!passes("eth0", &udp(9, b"x")), "the foreign program keeps running");
            assert!(passes("eth0", &udp(7, b"x")));

            other.detach_all().unwrap();
            let applied = ours.interfaces_changed(&interfaces).unwrap().expect("a plan is active");
            assert!(applied.policies[0].problems.is_empty());
            assert!(!passes("eth0", &udp(7, b"x")));
        });
    }
}

/// Takes the XDP hook of `eth0` with a program that drops port 9.
fn occupy(world: &World, interfaces: &[LocalInterface]) -> Datapath {
    let mut other = Datapath::open(world.bpffs().join("other"), State::default()).unwrap();
    other.apply(&drop_ports(&["eth0"], &[9]), interfaces).unwrap();
    other
}

/// Returns where the first policy runs, and its warnings.
fn placement(applied: &Applied) -> (LinkMode, Vec<&str>) {
    let policy = &applied.policies[0];
    assert_eq!((policy.selected, &policy.problems), (1, &Vec::new()));
    let mode = policy.interfaces[0].attachment.as_ref().unwrap().mode;
    (mode, policy.notes.iter().map(|note| note.reason.name()).collect())
}

/// Asserts that no datagram reaches the port while `change` runs.
fn without_gap<T>(port: u16, change: impl FnOnce() -> T) -> T {
    let receiver = socket(port);
    let wire = Wire::on("xeth0");
    let is_done = AtomicBool::new(false);
    let result = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                wire.try_send(&udp_from(THERE, HERE, port, b"knock"));
                std::thread::sleep(std::time::Duration::from_micros(200));
            }
        });
        let result = change();
        is_done.store(true, Ordering::Relaxed);
        result
    });
    assert!(receiver.recv(&mut [0; 64]).is_err(), "a datagram has passed");
    result
}

#[test]
fn tc_runs_a_filter_until_the_hook_is_free_without_a_gap() {
    world::run(|world| {
        let eth = host(world);
        let other = occupy(world, &eth);
        let mut ours = world.open();
        let applied = ours.apply(&drop_ports(&["eth0"], &[7]), &eth).unwrap();
        assert_eq!(placement(&applied), (LinkMode::TcIngress, vec!["TcFallback"]));
        assert!(applied.policies[0].notes[0].message.contains("another Sluice"), "{applied:?}");
        assert_eq!([7, 8, 9].map(is_received), [false, true, false]);

        let plan = drop_ports(&["eth0"], &[7, 8]);
        let edited = without_gap(7, || ours.apply(&plan, &eth)).unwrap();
        assert!(!is_received(8));
        let mut ours = world.open_with(ours.state().clone());
        let adopted = without_gap(7, || ours.adopt(&plan, &eth)).unwrap();
        assert_eq!(adopted.policies, edited.policies, "a restart keeps the program at tc");

        other.detach_all().unwrap();
        let returned = without_gap(7, || ours.interfaces_changed(&eth)).unwrap().unwrap();
        assert_eq!(placement(&returned), (LinkMode::Native, vec![]));
        assert_eq!(std::fs::read_dir(world.root().join("links")).unwrap().count(), 1);
    });
}

#[test]
fn tc_runs_a_filter_without_its_challenges_and_beside_policies_that_need_xdp() {
    world::run(|world| {
        let eth = host(world);
        let _other = occupy(world, &eth);
        let tcp = sluice_policy::Match { protocols: vec![6], ..Default::default() };
        let edge = filter("edge", &["eth0"], vec![drop_port(7), rule("syn", Action::Challenge, tcp)]);
        let applied = world.open().apply(&compile(&[edge, protection(&["eth0"])]), &eth).unwrap();
        let named = |name: &str| applied.policies.iter().find(|outcome| outcome.policy.name == name).unwrap();
        assert_eq!(named("protection").problems[0].reason, Reason::ForeignProgram);
        assert_eq!(named("edge").problems, []);
        assert!(named("edge").notes[0].message.contains("without Challenge"), "{applied:?}");
        assert!(!is_received(7));
    });
}

#[test]
fn tc_runs_a_filter_on_although_an_edit_needs_xdp() {
    world::run(|world| {
        let eth = host(world);
        let _other = occupy(world, &eth);
        let mut ours = world.open();
        let plan = drop_ports(&["eth0"], &[7]);
        ours.apply(&plan, &eth).unwrap();
        let error = ours.apply(&with_attach(plan, AttachMode::Native), &eth).unwrap_err();
        assert_matches!(error, Error::FilterRejected { uid, .. } if uid == "uid-of-edge");
        assert!(!is_received(7));

        ours.apply(&compile(&[]), &eth).unwrap();
        assert!(is_received(7), "a deleted filter ends");
    });
}
