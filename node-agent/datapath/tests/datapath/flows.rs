//! Tests that the flow recorder stays attached, and that mitigations and samples use what it records.

mod balanced;
mod idle;
mod later_programs;
mod shapes;
mod summary;
mod unknown;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use etherparse::PacketBuilder;
use sluice_abi::{Reaction, TRICKLE_PER_SECOND};
use sluice_datapath::{Datapath, Drift, LocalInterface};
use sluice_plan::NodePlan;
use sluice_policy::{Filter, Hook};
use sluice_problem::Reason;

use crate::chain::{PASS, attach_other};
use crate::plans::{compile, drop_port, filter, mitigation, protection};
use crate::traffic::{Wire, passes, udp_from};
use crate::world::{self, World};

const NODE: [u8; 4] = [198, 51, 100, 1];

fn plan(more: &[Filter]) -> NodePlan {
    compile(&[&[mitigation(vec![drop_port(9)]), protection(&["eth0"])], more].concat())
}

/// Returns a frame that the mitigation matches.
fn incoming(peer: u8) -> Vec<u8> {
    udp_from([192, 0, 2, peer], NODE, 9, b"incoming")
}

fn outgoing(peer: [u8; 4]) -> Vec<u8> {
    let (header, mut frame) = (PacketBuilder::ethernet2([2; 6], [4; 6]).ipv4(NODE, peer, 64), Vec::new());
    header.udp(9, 40_000).write(&mut frame, b"outgoing").unwrap();
    frame
}

fn send_to(peer: u8, interface: &str) {
    Wire::on(interface).send(&outgoing([192, 0, 2, peer]));
}

/// Whether a new peer's packets pass only once the node has sent to it.
fn records(peer: u8, interface: &str) -> bool {
    assert!(!passes("eth0", &incoming(peer)));
    send_to(peer, interface);
    passes("eth0", &incoming(peer))
}

fn with_and_without_tcx(test: fn(&World, &(dyn Fn(sluice_datapath::State) -> Datapath + Sync))) {
    world::run(move |world| test(world, &|state| world.open_with(state)));
    world::run(move |world| test(world, &|state| world.open_with(state).recording_without_tcx()));
}

fn egress_filters() -> String {
    let output = std::process::Command::new("tc").args(["filter", "show", "dev", "eth0", "egress"]).output();
    String::from_utf8(output.unwrap().stdout).unwrap()
}

#[test]
fn the_recorder_outlives_the_agent_and_ends_with_the_protection() {
    with_and_without_tcx(|world, open| {
        let eth = [world.veth("eth0")];
        let mut datapath = open(Default::default());
        let applied = datapath.apply(&plan(&[]), &eth).unwrap();
        assert!(applied.policies.iter().all(|policy| policy.notes.is_empty()), "{applied:?}");
        assert!(records(1, "eth0"));
        assert_eq!(datapath.drift(&eth), []);

        let state = datapath.state().clone();
        drop(datapath);
        assert!(records(2, "eth0"));
        let mut datapath = open(state);
        datapath.adopt(&plan(&[]), &eth).unwrap();
        assert!(records(3, "eth0") && passes("eth0", &incoming(1)));
        assert_eq!(datapath.drift(&eth), []);

        datapath.apply(&compile(&[filter("edge", &["eth0"], vec![drop_port(9)])]), &eth).unwrap();
        assert!(!passes("eth0", &incoming(1)), "a user's filter spares nothing");
        assert_eq!(std::fs::read_dir(world.root().join("recorders")).unwrap().count(), 0);
        assert_eq!(egress_filters(), "");
        datapath.apply(&plan(&[]), &eth).unwrap();
        datapath.detach_all().unwrap();
        assert!(!world.root().exists() && egress_filters().is_empty());
    });
}

#[test]
fn a_restart_misses_no_outgoing_flow() {
    with_and_without_tcx(|world, open| {
        let (eth, mut datapath) = ([world.veth("eth0")], open(Default::default()));
        datapath.apply(&plan(&[]), &eth).unwrap();
        let (state, wire) = (datapath.state().clone(), Wire::on("eth0"));
        drop(datapath);
        let (peer, mut peers) = (|number: u32| (0xc612_0000 + number).to_be_bytes(), 0..0);
        std::thread::scope(|scope| {
            let restart = scope.spawn(|| open(state).adopt(&plan(&[]), &eth).map(drop).unwrap());
            while !restart.is_finished() {
                wire.send(&outgoing(peer(peers.end)));
                peers.end += 1;
                std::thread::sleep(Duration::from_micros(200));
            }
        });
        let replies = Vec::from_iter(peers.map(|number| udp_from(peer(number), NODE, 9, b"incoming")));
        let sender = Wire::on("xeth0");
        replies.iter().for_each(|reply| sender.send(reply));
        assert!(records(1, "eth0"));
        let arrived = BTreeSet::from_iter(wire.arrived());
        assert_eq!(replies.iter().filter(|reply| !arrived.contains(*reply)).count(), 0);
    });
}

#[test]
fn replies_on_other_routed_interfaces_are_recorded() {
    with_and_without_tcx(|world, open| {
        let eth = [
            world.veth("eth0"),
            LocalInterface { default_route: true, ..world.veth("eth1") },
            LocalInterface { has_subnet: true, ..world.veth("eth2") },
            world.veth("pod"),
        ];
        open(Default::default()).apply(&plan(&[]), &eth).unwrap();
        assert!(records(1, "eth1") && records(2, "eth2") && !records(3, "pod"));
    });
}

#[test]
fn the_recorder_runs_after_the_egress_filter_and_before_other_tcx_programs() {
    world::run(|world| {
        let (eth, mut datapath) = ([world.veth("eth0")], world.open());
        let plan = plan(&[Filter { hook: Hook::TcEgress, ..filter("out", &["eth0"], vec![drop_port(7)]) }]);
        let _earlier = attach_other(&eth[0], Hook::TcEgress, PASS);
        datapath.apply(&plan, &eth).unwrap();
        assert!(records(1, "eth0") && datapath.drift(&eth).is_empty());
        let _later = attach_other(&eth[0], Hook::TcEgress, PASS);
        assert!(!records(2, "eth0") && !datapath.drift(&eth).is_empty());
        datapath.interfaces_changed(&eth).unwrap();
        assert!(records(3, "eth0") && datapath.drift(&eth).is_empty());
    });
}

#[test]
fn the_recorder_runs_before_other_tc_filters() {
    world::run(|world| {
        let (eth, mut datapath) = ([world.veth("eth0")], world.open().recording_without_tcx());
        let add_other = |handle| {
            let filter = ["filter", "add", "dev", "eth0", "egress", "prio", "1", "handle", handle, "bpf"];
            world::command(
                "tc",
                &[&filter[..], &["bytecode", "1,6 0 0 4294967295", "flowid", "1:1"]].concat(),
            );
        };
        world::command("tc", &["qdisc", "add", "dev", "eth0", "clsact"]);
        add_other("1");
        datapath.apply(&plan(&[]), &eth).unwrap();
        assert!(records(1, "eth0"));
        add_other("2");
        assert!(!records(2, "eth0"));
        assert_eq!(datapath.drift(&eth), [Drift::Displaced { interface: "eth0".into() }]);
        datapath.interfaces_changed(&eth).unwrap();
        assert!(records(3, "eth0"));
        world::command("tc", &["qdisc", "del", "dev", "eth0", "clsact"]);
        assert_eq!(datapath.drift(&eth), [Drift::LinkGone { interface: "eth0".into() }]);
        datapath.interfaces_changed(&eth).unwrap();
        assert!(records(4, "eth0"));
    });
}

#[test]
fn without_a_recorder_the_protection_warns_and_its_samples_have_no_flow() {
    world::run(|world| {
        let (eth, mut datapath) = ([world.veth("eth0")], world.open().recording_without_tcx());
        world::command("tc", &["qdisc", "add", "dev", "eth0", "ingress"]);
        let applied = datapath.apply(&compile(&[protection(&["eth0"])]), &eth).unwrap();
        let [note] = &applied.policies[0].notes[..] else { panic!("{applied:?}") };
        assert!(
            note.reason == Reason::NoFlowEvidence && note.message.contains("an ingress qdisc"),
            "{note:?}"
        );
        datapath.defences().set_sampling_rate(sluice_abi::SamplingRate::uniform(1)).unwrap();
        assert!(passes("eth0", &incoming(1)));
        assert_eq!(datapath.defences().flow_samples().unwrap().samples[0].flow, None);
    });
}

#[test]
fn a_sample_reports_the_nodes_reaction() {
    world::run(|world| {
        let (eth, mut datapath) = ([world.veth("eth0")], world.open());
        datapath.apply(&compile(&[protection(&["eth0"])]), &eth).unwrap();
        datapath.defences().set_sampling_rate(sluice_abi::SamplingRate::uniform(1)).unwrap();
        send_to(1, "eth0");
        assert!((1..=3).all(|peer| passes("eth0", &incoming(peer))));
        send_to(2, "eth0");
        // Each is followed by the marker of `passes`.
        let samples = datapath.defences().flow_samples().unwrap().samples.into_iter().step_by(2);
        let reactions: Vec<_> = samples
            .filter_map(|sample| datapath.defences().view().reaction(sample.flow?, Duration::ZERO))
            .collect();
        assert_eq!(reactions, [Reaction::Wanted, Reaction::Answered, Reaction::Unanswered]);
    });
}

#[test]
fn a_trickle_of_sampled_packets_gets_through() {
    world::run(|world| {
        let (eth, mut datapath) = ([world.veth("eth0")], world.open());
        datapath.apply(&plan(&[]), &eth).unwrap();
        datapath.defences().set_sampling_rate(sluice_abi::SamplingRate::uniform(1)).unwrap();
        let started = Instant::now();
        let passed = (0..200).filter(|_| passes("eth0", &incoming(1))).count() as f64;
        let allowed = 6.0 + started.elapsed().as_secs_f64() * TRICKLE_PER_SECOND as f64;
        assert!((5.0..=allowed).contains(&passed), "{passed} passed, {allowed} allowed");
    });
}
