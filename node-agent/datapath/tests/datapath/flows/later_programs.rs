//! Tests a node whose flow table may be wrong, because another program can translate packets after the recorder.

use std::time::Instant;

use sluice_datapath::{Applied, Datapath, Drift, LocalInterface};
use sluice_plan::NodePlan;
use sluice_policy::pattern::Connection;
use sluice_policy::{Filter, Hook, Rule, Sparing};

use super::{NODE, incoming, with_and_without_tcx};
use crate::chain::attach_last_at_egress;
use crate::plans::{compile, drop_port, filter, mitigation, protection};
use crate::traffic::{passes, udp_from};
use crate::world;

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
    let withheld =
        policies.filter(|outcome| outcome.problems.iter().any(|problem| problem.reason == "NoFlowEvidence"));
    withheld.map(|outcome| &*outcome.policy.name).collect()
}

fn repair(datapath: &mut Datapath, interfaces: &[LocalInterface]) -> Applied {
    assert_eq!(datapath.drift(interfaces), [Drift::FlowEvidenceChanged]);
    let applied = datapath.interfaces_changed(interfaces).unwrap().unwrap();
    assert_eq!(datapath.drift(interfaces), []);
    applied
}

#[test]
fn mitigations_that_need_flows_pause_while_another_program_is_attached() {
    world::run(|world| {
        let eth = [
            world.veth("eth0"),
            LocalInterface { default_route: true, ..world.veth("eth1") },
            world.veth("pod"),
        ];
        let (mut datapath, _on_pod) = (world.open(), attach_last_at_egress(&eth[2]));
        datapath.apply(&plan(), &eth).unwrap();
        for interface in &eth[..2] {
            assert_eq!(dropped_ports(&mut datapath), [1, 2, 3, 4, 5]);
            let cni = attach_last_at_egress(interface);
            let applied = repair(&mut datapath, &eth);
            assert_eq!(withheld(&applied), ["defence", "junk"]);
            assert_eq!(dropped_ports(&mut datapath), [3, 4, 5]);
            let firewall = applied.policies.iter().find(|outcome| outcome.policy.name == "firewall").unwrap();
            assert!(
                firewall.notes[0].detail.starts_with(&format!("interface {}: cannot verify", interface.name))
            );
            drop(cni);
            assert!(repair(&mut datapath, &eth).policies.iter().all(|outcome| outcome.notes.is_empty()));
        }
    });
}

#[test]
fn samples_have_no_flow_beside_another_program_even_after_a_restart() {
    world::run(|world| {
        let (eth, mut datapath) = ([world.veth("eth0")], world.open());
        let _cni = attach_last_at_egress(&eth[0]);
        datapath.apply(&plan(), &eth).unwrap();
        let state = datapath.state().clone();
        drop(datapath);
        let mut datapath = world.open_with(state);
        let applied = datapath.adopt(&plan(), &eth).unwrap();
        assert_eq!((withheld(&applied), applied.loaded), (vec!["defence", "junk"], 0));
        let protection = applied.policies.iter().find(|outcome| outcome.policy.is_protection()).unwrap();
        assert_eq!(protection.notes[0].reason, "NoFlowEvidence");
        datapath.set_sampling_rate(1).unwrap();
        assert!(passes("eth0", &incoming(1)));
        assert_eq!(datapath.flow_samples().unwrap().samples[0].flow, None);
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
        assert_eq!(withheld(&repair(&mut datapath, &eth)), ["defence", "junk"]);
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
