//! Tests that tc classifiers and tc filters see the marks set at XDP, and that missing headroom is reported.

use std::collections::BTreeSet;

use aya::programs::ProgramType;
use aya::sys::{BpfHelper, is_helper_supported};
use sluice_abi::Stat;
use sluice_datapath::load::{LoadSpec, load};
use sluice_datapath::test_run::XdpAction;
use sluice_datapath::{Applied, Datapath, LocalInterface};
use sluice_plan::{AttachMode, NodePlan};
use sluice_policy::{Action, Filter, Hook, Mark, Match, PortRange, Rule};
use sluice_problem::{Problem, Reason};

use crate::plans::{compile, drop_port, filter, rule, with_attach};
use crate::traffic::{Wire, udp};
use crate::world::{self, World, command, eventually};

fn mark(port: u16, value: u32, mask: u32) -> Rule {
    let port = PortRange { first: port, last: port };
    let matches = Match { destination_ports: vec![port], ..Match::default() };
    rule(&format!("mark-{value}"), Action::Mark(Mark { value, mask }), matches)
}

/// Redirects packets with this mark from eth0 to eth1. A classic BPF filter reads the same mark as the `fw`
/// classifier.
fn redirect(value: u32, mask: u32) {
    const MARK: u32 = 0xffff_f000 + 20;
    let program = format!("5,32 0 0 {MARK},84 0 0 {mask},21 0 1 {value},6 0 0 4294967295,6 0 0 0");
    let to = ["action", "mirred", "egress", "redirect", "dev", "eth1"];
    let filter = ["filter", "add", "dev", "eth0", "ingress", "protocol", "all", "bpf", "bytecode", &program];
    command("tc", &["qdisc", "add", "dev", "eth0", "clsact"]);
    command("tc", &[&filter[..], &to].concat());
}

/// Sends a frame to each port, and returns the ports of those that tc saw marked. Returns `None` if XDP could
/// not store a mark.
fn found_marked(datapath: &Datapath, ports: &[u16]) -> Option<BTreeSet<u16>> {
    let (sender, behind) = (Wire::on("xeth0"), Wire::on("xeth1"));
    let mut seen = Vec::new();
    for port in ports {
        sender.send(&udp(*port, b"x"));
    }
    // The final frame is always marked, so its arrival ends the wait.
    let is_last = |frame: &Vec<u8>| *frame == udp(LAST, b"x");
    sender.send(&udp(LAST, b"x"));
    let lost = || datapath.stats().unwrap().get(Stat::Unmarked) > 0;
    eventually("the last frame's way through tc", || {
        seen.extend(behind.arrived());
        lost() || seen.iter().any(is_last)
    });
    let port = |frame: &Vec<u8>| u16::from_be_bytes([frame[36], frame[37]]);
    (!lost()).then(|| seen.iter().map(port).filter(|port| *port != LAST).collect())
}

/// Asserts that exactly the `marked` ports are marked. On a kernel without XDP metadata, asserts that the
/// filter has a warning instead.
fn are_marked(datapath: &mut Datapath, eth: &[LocalInterface], ports: &[u16], marked: &[u16]) {
    match found_marked(datapath, ports) {
        Some(actual) => assert_eq!(actual, marked.iter().copied().collect()),
        None => {
            let has_metadata = is_helper_supported(ProgramType::Xdp, BpfHelper::BPF_FUNC_xdp_adjust_meta);
            assert!(!has_metadata.unwrap(), "the kernel has XDP metadata, but a mark is lost");
            assert!(datapath.detect_unmarked().unwrap());
            let applied = datapath.interfaces_changed(eth).unwrap().expect("a plan is active");
            let reasons = notes(&applied).into_iter().flatten().map(|note| note.reason.name());
            assert_eq!(reasons.collect::<Vec<_>>(), ["MarkNotPossible"]);
            println!("this kernel does not support XDP marks, so only the warning was checked");
        }
    }
}

const LAST: u16 = 65_000;

fn interfaces(world: &World) -> [LocalInterface; 1] {
    world.veth("eth1");
    [world.veth("eth0")]
}

#[test]
fn tc_sees_the_mark_of_a_rule() {
    for attach in [AttachMode::Native, AttachMode::Generic] {
        world::run(move |world| {
            let eth = interfaces(world);
            redirect(0x10, 0xff);
            let rules =
                vec![mark(7, 0x10, 0xff), mark(8, 0x20, 0xff), mark(9, 0x110, 0xfff), mark(LAST, 0x10, 0xff)];
            let plan = with_attach(compile(&[filter("edge", &["eth0"], rules)]), attach);
            let mut datapath = world.open();
            datapath.apply(&plan, &eth).unwrap();
            are_marked(&mut datapath, &eth, &[6, 7, 8, 9], &[7, 9]);
        });
    }
}

/// The XDP mark is applied first, regardless of the order in which the filters were attached.
#[test]
fn a_tcx_ingress_mark_overrides_an_xdp_mark() {
    world::run(|world| {
        let eth = interfaces(world);
        redirect(0x2, 0x3);
        let at = |hook, name: &str, rules| Filter { hook, ..filter(name, &["eth0"], rules) };
        let behind = at(Hook::TcIngress, "behind", vec![mark(7, 0x2, 0x3), mark(LAST, 0x2, 0x3)]);
        let before = at(Hook::Xdp, "before", vec![mark(7, 0x1, 0x3), mark(8, 0x2, 0x3)]);
        let mut datapath = world.open();
        datapath.apply(&compile(std::slice::from_ref(&behind)), &eth).unwrap();
        assert_eq!(found_marked(&datapath, &[6, 7, 8]), Some([7].into()));
        datapath.apply(&compile(&[before, behind]), &eth).unwrap();
        are_marked(&mut datapath, &eth, &[6, 7, 8], &[7, 8]);
    });
}

/// The plan has more entries than a row has bits, so it uses decision trees.
#[test]
fn marks_work_with_decision_trees() {
    world::run(|world| {
        let eth = interfaces(world);
        redirect(0x10, 0xff);
        let drops = (10_000..11_200).map(drop_port);
        let rules = drops.chain([mark(7, 0x10, 0xff), mark(LAST, 0x10, 0xff)]).collect();
        let mut datapath = world.open();
        datapath.apply(&compile(&[filter("edge", &["eth0"], rules)]), &eth).unwrap();
        are_marked(&mut datapath, &eth, &[6, 7, 10_001], &[7]);
    });
}

/// Runs a frame without headroom through a second program that shares the node's counters.
fn run_without_headroom(world: &World, plan: &NodePlan, ingress: u32) {
    let spec = LoadSpec { pins: Some(world.root()), ..LoadSpec::everything(plan) };
    let loaded = load(plan, &spec).unwrap();
    // The kernel reserves 40 of the 256 bytes of headroom. This leaves 8 bytes, which is too little for a
    // mark.
    const METADATA: u32 = 256 - 40 - 8;
    let bytes = [&[0; METADATA as usize][..], &udp(7, b"x")].concat();
    let verdict = loaded.run_behind_metadata(METADATA, &bytes, ingress);
    assert_eq!(verdict.unwrap(), XdpAction::Pass, "a frame without headroom passes");
}

/// Returns the warnings of each policy.
fn notes(applied: &Applied) -> Vec<&[Problem]> {
    applied.policies.iter().map(|policy| policy.notes.as_slice()).collect()
}

#[test]
fn missing_headroom_is_reported_until_the_program_changes() {
    world::run(|world| {
        let eth = ["eth0", "eth1"].map(|name| world.veth(name));
        let marking = |rules| filter("marking", &["eth0", "eth1"], rules);
        let plan = compile(&[marking(vec![mark(7, 1, 1)]), filter("other", &["eth0"], vec![drop_port(9)])]);
        let mut datapath = world.open();
        assert_eq!(notes(&datapath.apply(&plan, &eth).unwrap()), [&[][..]; 2]);
        assert!(!datapath.detect_unmarked().unwrap());

        run_without_headroom(world, &plan, eth[0].ifindex);
        assert_eq!(datapath.stats().unwrap().get(Stat::Unmarked), 1);
        assert!(datapath.detect_unmarked().unwrap());
        assert!(!datapath.detect_unmarked().unwrap(), "the interface is reported only once");
        let applied = datapath.interfaces_changed(&eth).unwrap().expect("a plan is active");
        let [[note], []] = notes(&applied)[..] else {
            panic!("expected one warning: {:?}", applied.policies)
        };
        assert_eq!(note.reason, Reason::MarkNotPossible);
        assert!(note.message.starts_with("interface eth0: packets pass unmarked"), "{}", note.message);
        assert!(applied.policies.iter().all(|policy| policy.problems.is_empty()), "it is only a warning");

        let edited = compile(&[marking(vec![mark(7, 2, 3)])]);
        assert_eq!(notes(&datapath.apply(&edited, &eth).unwrap()), [&[][..]], "another program");
        run_without_headroom(world, &edited, eth[1].ifindex);
        // The next apply reports the interface, even without a call to `detect_unmarked`.
        let applied = datapath.interfaces_changed(&eth).unwrap().expect("a plan is active");
        assert!(notes(&applied)[0][0].message.starts_with("interface eth1: "));
        let without = compile(&[marking(vec![drop_port(7)])]);
        assert_eq!(notes(&datapath.apply(&without, &eth).unwrap()), [&[][..]], "no marks");
    });
}
