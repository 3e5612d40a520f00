//! Tests the non-terminal actions Count, RateLimit and Mark on a live node.
//!
//! Needs root.

use std::time::{Duration, Instant};

use aya::programs::ProgramType;
use aya::sys::{BpfHelper, is_helper_supported};
use nix::sched::{CpuSet, sched_setaffinity};
use nix::unistd::Pid;
use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::harness::scenarios::Scenarios;
use sluice_e2e::packets::simple;
use sluice_e2e::traffic::marks::MarkCounter;
use sluice_testkit::frame_sender::Sender;
use sluice_testkit::netns::{End, connect, mac};
use sluice_testkit::process::{assert_eventually, eventually};

const PATIENCE: Duration = Duration::from_secs(20);

/// The rate of each limit, in packets per second.
const RATE: u64 = 10_000;
/// Covers 100 ms, which is how long a sender may be descheduled.
const BURST: u64 = 1000;
const TIME: Duration = Duration::from_secs(2);
/// Packets per second from each sender, well above the limit.
const SENT: u64 = 30_000;

const BY_RULE: u16 = 5001;
const BY_SOURCE: u16 = 5002;
const AUDITED: u16 = 5003;
const MARKED: u16 = 5004;
const UNMARKED: u16 = 5005;

const POLICY: &str = "apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: actions}
spec:
  interfaces: {names: [eth0, eth1]}
  rules:
  - {name: all, action: Count, match: {protocols: [UDP], destinationPorts: [\"5001-5003\"]}}
  - name: by-rule
    action: RateLimit
    rateLimit: {packetsPerSecond: 10000, burst: 1000}
    match: {protocols: [UDP], destinationPorts: [\"5001\"]}
  - name: by-source
    action: RateLimit
    rateLimit: {packetsPerSecond: 10000, burst: 1000, per: Source}
    match: {protocols: [UDP], destinationPorts: [\"5002\"]}
  - name: audited
    action: RateLimit
    mode: Audit
    rateLimit: {packetsPerSecond: 10000, burst: 1000}
    match: {protocols: [UDP], destinationPorts: [\"5003\"]}
  - {name: marked, action: Mark, mark: {value: 16, mask: 255}, match: {destinationPorts: [\"5004\"]}}
  - {name: first, action: Drop, match: {sources: {cidrs: [198.18.0.1/32]}, destinationPorts: [\"5001-5003\"]}}
  - {name: second, action: Drop, match: {sources: {cidrs: [198.18.0.2/32]}, destinationPorts: [\"5001-5003\"]}}
";

fn counted(fleet: &Fleet, rule: &str, verdict: &str) -> u64 {
    let nodes = fleet.counters().unwrap_or_default();
    let counters = nodes.iter().flat_map(|node| &node.counters);
    counters.filter(|found| found.rule == rule && found.verdict == verdict).map(|found| found.packets).sum()
}

/// Waits until the rules have counted as many packets as were sent.
fn wait_for(fleet: &Fleet, wanted: u64, counted: impl Fn() -> u64) {
    let seen = eventually(PATIENCE, || Ok((counted() >= wanted).then_some(())));
    seen.unwrap_or_else(|error| panic!("{error:#}: {} of {wanted}{}", counted(), fleet.log_tails()));
    assert_eq!(counted(), wanted);
}

/// Floods from two senders, each with its own CPU and interface. Returns the elapsed time.
fn flood(fleet: &Fleet, port: u16) -> Duration {
    let begun = Instant::now();
    let senders = [0, 1].map(|cpu| {
        let to = mac(&fleet.edges[0].netns, &format!("eth{cpu}")).unwrap();
        let from = [198, 18, 0, cpu as u8 + 1];
        let frame = simple::udp([2, 0, 0, 0, 0, 9], to, from, [10, 80, 1, 2], 4000, port);
        let interface = ["to-edge-1", "to-eth1"][cpu];
        let total = SENT * TIME.as_secs();
        Sender::start(&fleet.hub, interface, SENT, total, move |number, buffer| {
            if number == 0 {
                let mut only = CpuSet::new();
                only.set(cpu).unwrap();
                sched_setaffinity(Pid::from_raw(0), &only).unwrap();
            }
            buffer[..frame.len()].copy_from_slice(&frame);
            frame.len()
        })
    });
    let sent: u64 = senders.into_iter().map(|sender| sender.finish().unwrap()).sum();
    let took = begun.elapsed();
    assert_eq!(sent, 2 * SENT * TIME.as_secs());
    println!("port {port}: {sent} packets in {took:?}");
    took
}

/// Asserts that `passed` is within 5% of the number that the limit allows in that time.
fn assert_rate(passed: u64, took: Duration, what: &str) {
    let allowed = BURST as f64 + RATE as f64 * took.as_secs_f64();
    println!("{what}: {passed} passed, {allowed:.0} allowed");
    assert!((passed as f64 / allowed - 1.0).abs() <= 0.05, "{what}: {passed} passed, {allowed:.0} allowed");
}

fn all_cpus_share_one_rate(fleet: &Fleet) {
    let took = flood(fleet, BY_RULE);
    let all = 2 * SENT * TIME.as_secs();
    wait_for(fleet, all, || counted(fleet, "by-rule", "continue") + counted(fleet, "by-rule", "drop"));
    let passed = counted(fleet, "by-rule", "continue");
    assert_rate(passed, took, "per rule, two CPUs");
    assert_eq!(counted(fleet, "all", "continue"), all, "the Count rule sees every packet");
    let went_on = counted(fleet, "first", "drop") + counted(fleet, "second", "drop");
    assert_eq!(went_on, passed, "packets within the rate reach the next rules");
}

fn each_source_has_its_own_rate(fleet: &Fleet) {
    let before = ["first", "second"].map(|rule| counted(fleet, rule, "drop"));
    let took = flood(fleet, BY_SOURCE);
    let all = 2 * SENT * TIME.as_secs();
    wait_for(fleet, all, || counted(fleet, "by-source", "continue") + counted(fleet, "by-source", "drop"));
    for (rule, before) in ["first", "second"].into_iter().zip(before) {
        assert_rate(counted(fleet, rule, "drop") - before, took, &format!("per source, {rule}"));
    }
}

fn audit_drops_nothing(fleet: &Fleet) {
    let before = counted(fleet, "first", "drop") + counted(fleet, "second", "drop");
    let took = flood(fleet, AUDITED);
    let all = 2 * SENT * TIME.as_secs();
    wait_for(fleet, all, || counted(fleet, "audited", "continue") + counted(fleet, "audited", "audited"));
    assert_rate(counted(fleet, "audited", "continue"), took, "audited");
    let went_on = counted(fleet, "first", "drop") + counted(fleet, "second", "drop") - before;
    assert_eq!((went_on, counted(fleet, "audited", "drop")), (all, 0));
}

const MARKED_PACKETS: u64 = 500;
const INGRESS_POLICY: &str = "apiVersion: sluice.dev/v1alpha1
kind: XdpFilter
metadata: {name: ingress}
spec:
  interfaces: {names: [eth0]}
  attach: {hook: TcIngress}
  rules:
  - {name: marked-at-tc, action: Mark, mark: {value: 16, mask: 255}, match: {destinationPorts: [\"5004\"]}}
";

/// Sends packets to a port without a mark and to the marked port. Returns how many of them nftables has seen marked.
fn send_and_count_marked(fleet: &Fleet, counter: &MarkCounter<'_>, rule: &str) -> u64 {
    let before = counter.packets().unwrap();
    let to = mac(&fleet.edges[0].netns, "eth0").unwrap();
    for (port, count) in [(UNMARKED, 300), (MARKED, MARKED_PACKETS)] {
        let frame = simple::udp([2, 0, 0, 0, 0, 9], to, [10, 80, 1, 1], [10, 80, 1, 2], 4000, port);
        let sender = Sender::start(&fleet.hub, "to-edge-1", 20_000, count, move |_, buffer| {
            buffer[..frame.len()].copy_from_slice(&frame);
            frame.len()
        });
        assert_eq!(sender.finish().unwrap(), count);
    }
    wait_for(fleet, MARKED_PACKETS, || counted(fleet, rule, "continue"));
    counter.packets().unwrap() - before
}

/// The kernel's verifier decides which result is right. `kernels::marks` requires the mark on a kernel that is known to support it.
fn nftables_sees_the_mark(fleet: &Fleet, counter: &MarkCounter<'_>) {
    let marked = send_and_count_marked(fleet, counter, "marked");
    if is_helper_supported(ProgramType::Xdp, BpfHelper::BPF_FUNC_xdp_adjust_meta).unwrap() {
        assert_eq!(marked, MARKED_PACKETS);
    } else {
        assert_eq!(marked, 0);
        assert_eventually("the warning", PATIENCE, || {
            let mut warnings = fleet.statuses().unwrap().into_iter().flat_map(|status| status.warnings);
            warnings.any(|warning| warning.starts_with("MarkNotPossible"))
        });
    }
}

/// This hook needs no XDP metadata.
fn nftables_sees_the_mark_of_tc_ingress(fleet: &Fleet, counter: &MarkCounter<'_>) {
    fleet.write_policy("ingress.yaml", INGRESS_POLICY).unwrap();
    fleet.wait_ready("ingress", 1, "", PATIENCE).unwrap();
    assert_eq!(send_and_count_marked(fleet, counter, "marked-at-tc"), MARKED_PACKETS);
}

fn removing_the_mark_rule_removes_its_tc_programs(fleet: &Fleet) {
    let marks = fleet.bpffs(0).join("marks");
    assert_eq!(std::fs::read_dir(&marks).unwrap().count(), 2, "one for each interface");
    let before = fleet.wait_ready("actions", 1, "", PATIENCE).unwrap();
    let without: String = POLICY
        .lines()
        .filter(|line| !line.contains("action: Mark"))
        .map(|line| format!("{line}\n"))
        .collect();
    fleet.write_policy("actions.yaml", &without).unwrap();
    fleet.wait_ready("actions", 1, &before.hash, PATIENCE).unwrap();
    assert_eq!(std::fs::read_dir(&marks).unwrap().count(), 0);
}

mod alone {
    use super::*;

    #[test]
    fn packets_are_counted_and_rates_hold() {
        let directory = tempfile::tempdir().unwrap();
        let options = Options { prefix: "slac".to_owned(), edges: 1, directory: directory.path().to_owned() };
        let mut fleet = Fleet::build(options).unwrap();
        // Two interfaces, so that two CPUs run the program at the same time.
        let hub = End { netns: &fleet.hub, interface: "to-eth1", addresses: &[] };
        connect(hub, End { netns: &fleet.edges[0].netns, interface: "eth1", addresses: &[] }).unwrap();
        fleet.write_policy("actions.yaml", POLICY).unwrap();
        fleet.start().unwrap();
        fleet.wait_ready("actions", 1, "", PATIENCE).unwrap();

        let mut scenarios = Scenarios::from_env();
        scenarios.run("one-rate", || all_cpus_share_one_rate(&fleet));
        scenarios.run("rate-per-source", || each_source_has_its_own_rate(&fleet));
        scenarios.run("audit", || audit_drops_nothing(&fleet));
        let counter = MarkCounter::install(&fleet.edges[0].netns).unwrap();
        scenarios.run("mark", || nftables_sees_the_mark(&fleet, &counter));
        scenarios.run("removed-mark", || removing_the_mark_rule_removes_its_tc_programs(&fleet));
        scenarios.run("tc-mark", || nftables_sees_the_mark_of_tc_ingress(&fleet, &counter));
    }
}
