//! Tests a node on which another program can translate packets after the recorder.

use std::thread::sleep;
use std::time::{Duration, Instant};

use etherparse::PacketBuilder;
use sluice_abi::Reaction;
use sluice_datapath::{Applied, Datapath, Drift, LocalInterface};
use sluice_plan::NodePlan;
use sluice_policy::pattern::Connection;
use sluice_policy::{Filter, Hook, Rule, Sparing};
use sluice_problem::Reason;

use super::{NODE, incoming, send_to, with_and_without_tcx};
use crate::chain::{attach_last_at_egress, attach_rewriter};
use crate::plans::{compile, drop_port, filter, mitigation, protection};
use crate::traffic::{Wire, passes, udp_from};
use crate::world;

/// The offset in an IPv4 frame. The destination port follows.
const SOURCE_PORT: u32 = 34;

/// Three mitigations drop the ports 1, 2, 3 and 5, and a user's filter drops port 4.
fn plan() -> NodePlan {
    let unrequested = |port| {
        let mut rule = drop_port(port);
        rule.matches.patterns.connection = Some(Connection::Unrequested);
        rule
    };
    let named = |name, rules| Filter { object: filter(name, &[], vec![]).object, ..mitigation(rules) };
    compile(&[
        named("junk", vec![Rule { sparing: Sparing::WantedAndForwarded, ..drop_port(1) }]),
        named("defence", vec![unrequested(2), drop_port(5)]),
        named("reflection", vec![drop_port(3)]),
        filter("firewall", &["eth0"], vec![unrequested(4)]),
        Filter { hook: Hook::TcEgress, ..filter("out", &["eth0"], vec![drop_port(7)]) },
        protection(&["eth0"]),
    ])
}

fn dropped_ports(datapath: &mut Datapath) -> Vec<u16> {
    datapath.seed_flow_table(Instant::now()).into_iter().for_each(|thread| thread.join().unwrap());
    (1..=5).filter(|port| !passes("eth0", &udp_from([192, 0, 2, 1], NODE, *port, b"incoming"))).collect()
}

/// Returns the names of the policies that do not run for lack of evidence.
fn withheld(applied: &Applied) -> Vec<&str> {
    let policies = applied.policies.iter();
    let withheld = policies
        .filter(|outcome| outcome.problems.iter().any(|problem| problem.reason == Reason::NoFlowEvidence));
    withheld.map(|outcome| &*outcome.policy.name).collect()
}

fn repair(datapath: &mut Datapath, interfaces: &[LocalInterface]) -> Applied {
    assert_eq!(datapath.drift(interfaces), [Drift::FlowEvidenceChanged]);
    let applied = datapath.interfaces_changed(interfaces).unwrap().unwrap();
    assert_eq!(datapath.drift(interfaces), []);
    applied
}

/// Returns each warning's policy and reason.
fn warnings(applied: &Applied) -> Vec<(&str, &str)> {
    let policies = applied.policies.iter();
    policies
        .flat_map(|outcome| outcome.notes.iter().map(|note| (&*outcome.policy.name, note.reason.name())))
        .collect()
}

const COARSE: [(&str, &str); 1] = [("firewall", "CoarseFlowMatching")];

/// Whether a datagram from the port that [`send_to`] has sent to passes at another local port than it has sent from.
fn is_known(peer: u8, port: u16) -> bool {
    passes("eth0", &udp_from([192, 0, 2, peer], NODE, port, b"incoming"))
}

/// Sends `outgoing` for four seconds, or until the data plane notices a change.
fn send_for_a_while(datapath: &mut Datapath, interfaces: &[LocalInterface], outgoing: impl Fn(u8)) {
    for number in 0..200 {
        outgoing(number);
        sleep(Duration::from_millis(20));
        if !datapath.drift(interfaces).is_empty() {
            return;
        }
    }
}

#[test]
fn flows_are_identified_by_their_remote_end_while_another_program_is_attached() {
    world::run(|world| {
        let eth = [
            world.veth("eth0"),
            LocalInterface { default_route: true, ..world.veth("eth1") },
            world.veth("pod"),
        ];
        let (mut datapath, _on_pod) = (world.open(), attach_last_at_egress(&eth[2]));
        datapath.apply(&plan(), &eth).unwrap();
        for (interface, peer) in eth[..2].iter().zip([10, 20]) {
            assert_eq!(dropped_ports(&mut datapath), [1, 2, 3, 4, 5]);
            send_to(peer, &interface.name);
            assert!(!is_known(peer, 4));
            let cni = attach_last_at_egress(interface);
            let applied = repair(&mut datapath, &eth);
            assert_eq!((withheld(&applied), warnings(&applied)), (vec![], COARSE.into()));
            assert_eq!(dropped_ports(&mut datapath), [1, 2, 3, 4, 5]);
            send_to(peer + 1, &interface.name);
            assert!((1..=5).all(|port| is_known(peer + 1, port)));
            drop(cni);
            assert_eq!(warnings(&repair(&mut datapath, &eth)), []);
        }
    });
}

#[test]
fn a_connection_does_not_let_its_remote_end_open_a_second_connection() {
    world::run(|world| {
        let (eth, mut datapath) = ([world.veth("eth0")], world.open());
        let _cni = attach_last_at_egress(&eth[0]);
        let mut closed = drop_port(22);
        closed.matches.protocols = vec![6];
        closed.matches.patterns.connection = Some(Connection::Unrequested);
        datapath.apply(&compile(&[filter("firewall", &["eth0"], vec![closed])]), &eth).unwrap();
        datapath.seed_flow_table(Instant::now()).unwrap().join().unwrap();
        let segment = |from, to, [source, destination]: [u16; 2], syn: bool, ack: bool| {
            let mut header = etherparse::TcpHeader::new(source, destination, 1, 1000);
            (header.syn, header.ack) = (syn, ack);
            let mut frame = Vec::new();
            let builder = PacketBuilder::ethernet2([2; 6], [4; 6]).ipv4(from, to, 64);
            builder.tcp_header(header).write(&mut frame, &[]).unwrap();
            frame
        };
        Wire::on("eth0").send(&segment(NODE, [192, 0, 2, 1], [443, 5000], false, true));
        let passes = |port, syn, ack| passes("eth0", &segment([192, 0, 2, 1], NODE, [port, 22], syn, ack));
        assert!(passes(5000, false, true) && passes(5000, true, true));
        assert!(!passes(5000, true, false) && !passes(5001, false, true));
    });
}

#[test]
fn samples_have_the_reaction_of_a_translated_port_even_after_a_restart() {
    world::run(|world| {
        let (eth, mut datapath) = ([world.veth("eth0")], world.open());
        let _cni = attach_rewriter(&eth[0], SOURCE_PORT, 30_081);
        datapath.apply(&plan(), &eth).unwrap();
        let state = datapath.state().clone();
        drop(datapath);
        let mut datapath = world.open_with(state);
        let applied = datapath.adopt(&plan(), &eth).unwrap();
        assert_eq!((warnings(&applied), applied.loaded), (COARSE.into(), 0));
        datapath.defences().set_sampling_rate(sluice_abi::SamplingRate::uniform(1)).unwrap();
        assert!(is_known(1, 30_081));
        let flow = datapath.defences().flow_samples().unwrap().samples[0].flow.unwrap();
        assert_eq!(datapath.defences().view().reaction(flow, Duration::ZERO), Some(Reaction::Unanswered));
        send_to(1, "eth0");
        assert_eq!(datapath.defences().view().reaction(flow, Duration::ZERO), Some(Reaction::Answered));

        send_for_a_while(&mut datapath, &eth, |peer| send_to(peer, "eth0"));
        assert_eq!(datapath.drift(&eth), []);
    });
}

#[test]
fn mitigations_that_need_flows_pause_while_a_program_translates_the_remote_end() {
    world::run(|world| {
        let (eth, mut datapath) = ([world.veth("eth0")], world.open());
        let cni = attach_rewriter(&eth[0], SOURCE_PORT + 2, 7);
        datapath.apply(&plan(), &eth).unwrap();
        for _ in 0..3 {
            send_for_a_while(&mut datapath, &eth, |_| send_to(2, "eth0"));
        }
        let applied = repair(&mut datapath, &eth);
        assert_eq!(withheld(&applied), ["defence", "junk"]);
        assert!(warnings(&applied).contains(&("firewall", "NoFlowEvidence")));
        let protection = applied.policies.iter().find(|outcome| outcome.policy.is_protection()).unwrap();
        assert!(protection.notes[0].message.starts_with("interface eth0: cannot verify"));
        assert_eq!(dropped_ports(&mut datapath), [3, 4, 5]);
        datapath.defences().set_sampling_rate(sluice_abi::SamplingRate::uniform(1)).unwrap();
        assert!(passes("eth0", &incoming(1)));
        assert_eq!(datapath.defences().flow_samples().unwrap().samples[0].flow, None);
        drop(cni);
        assert_eq!(warnings(&repair(&mut datapath, &eth)), []);
    });
}

/// The other program is a copy of the recorder, so its name cannot give it away.
#[test]
fn a_tc_filter_counts_if_it_runs_ebpf_at_egress() {
    with_and_without_tcx(|world, open| {
        let (eth, mut datapath) = ([world.veth("eth0")], world.open().recording_without_tcx());
        datapath.apply(&plan(), &eth).unwrap();
        let pin = std::path::PathBuf::from(format!("{}-other", world.root().display()));
        std::fs::hard_link(world.root().join(format!("recorders/{}-clsact", eth[0].ifindex)), &pin).unwrap();
        let state = datapath.state().clone();
        drop(datapath);
        let mut datapath = open(state);
        datapath.adopt(&plan(), &eth).unwrap();
        let add = |direction, program: [&str; 2]| {
            world::command(
                "tc",
                &[&["filter", "add", "dev", "eth0", direction, "prio", "2", "bpf"][..], &program].concat(),
            );
        };
        add("egress", ["bytecode", "1,6 0 0 0"]);
        add("ingress", ["pinned", pin.to_str().unwrap()]);
        let drift = datapath.drift(&eth);
        add("egress", ["pinned", pin.to_str().unwrap()]);
        std::fs::remove_file(pin).unwrap();
        assert_eq!(drift, []);
        assert_eq!(warnings(&repair(&mut datapath, &eth)), COARSE);
    });
}

#[test]
fn a_node_without_a_recorder_runs_no_mitigation_that_needs_flows() {
    world::run(|world| {
        let (eth, mut datapath) = ([world.veth("eth0")], world.open().recording_without_tcx());
        world::command("tc", &["qdisc", "add", "dev", "eth0", "ingress"]);
        datapath.apply(&plan(), &eth).unwrap();
        assert_eq!(withheld(&repair(&mut datapath, &eth)), ["defence", "junk"]);
        assert_eq!(dropped_ports(&mut datapath), [3, 5]);
    });
}
