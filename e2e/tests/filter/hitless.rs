//! Tests that no packet gets a wrong verdict while the agent, the operator and the policies are disrupted or replaced.
//!
//! The test sends 200,000 numbered datagrams per second, of which half must pass and half must be dropped. For each event it
//! prints the longest gap between passed datagrams, next to the longest pause in sending.
//!
//! Needs root.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::traffic::{Route, Tally, Traffic};
use sluice_testkit::netns::{End, connect};
use sluice_testkit::process::{Process, eventually};

const PATIENCE: Duration = Duration::from_secs(20);
const PER_SECOND: u64 = 220_000;
/// The minimum packets per second while the sender is scheduled. Time lost to other processes does not count.
const MIN_RATE: u64 = 200_000;
/// Datagrams per thousand that a full queue may discard.
const MAX_OVERFLOW_PER_MILLE: u64 = 1;
/// Both programs must exit within this time after SIGTERM. The operator gives agents 5 s to disconnect.
const DRAIN: Duration = Duration::from_secs(6);
const PASSED: u16 = 7001;
const DROPPED: u16 = 7002;
/// Datagrams that must pass after each event, so that the tally includes the event's effects.
const PACKETS_PER_STEP: u64 = 20_000;

fn fleet(prefix: &str) -> (Fleet, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let mut fleet = Fleet::build(Options::unique(prefix, 1, directory.path())).unwrap();
    fleet.write_policy("edge.yaml", &policy(0)).unwrap();
    fleet.start().unwrap();
    fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();
    (fleet, directory)
}

/// All versions give the test traffic the same verdicts. Every fifth version uses other match fields, so that the agent loads a
/// different program.
fn policy(version: u32) -> String {
    let (port, more) = (10_000 + version, if version.is_multiple_of(5) { "" } else { MORE });
    format!(
        "apiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\nmetadata: {{name: edge}}\nspec:\n  \
         interfaces: {{names: [eth0]}}\n  rules:\n  - name: other\n    action: Drop\n    \
         match: {{protocols: [TCP], destinationPorts: [\"{port}\"]}}\n{more}  - name: flood\n    action: Drop\n    \
         match: {{protocols: [UDP], destinationPorts: [\"{DROPPED}\"]}}\n"
    )
}

const MORE: &str = "  - name: nets\n    action: Drop\n    match:\n      sources: {cidrs: [198.51.100.0/24]}\n      \
                    tcpFlags: {set: [SYN], unset: [ACK]}\n";

fn start(fleet: &Fleet) -> Traffic {
    let route = Route {
        from: &fleet.hub,
        to: &fleet.edges[0].netns,
        interface: "to-edge-1",
        address: Ipv4Addr::new(10, 80, 1, 2),
        passed: PASSED,
        dropped: DROPPED,
    };
    let traffic = Traffic::start(route, PER_SECOND).unwrap();
    traffic.flow(PACKETS_PER_STEP, PATIENCE).unwrap();
    traffic.longest_gap();
    traffic
}

/// Lets traffic flow after an event and prints the longest gap since the last one.
fn passed(traffic: &Traffic, event: &str) {
    traffic.flow(PACKETS_PER_STEP, PATIENCE).unwrap();
    print_gap(event, traffic.longest_gap(), traffic.longest_pause());
}

fn print_gap(event: &str, gap: Duration, pause: Duration) {
    let [gap, pause] = [gap, pause].map(|time| time.as_secs_f64() * 1e3);
    println!("{event:<34} longest gap {gap:>7.1} ms, sender's longest pause {pause:>7.1} ms");
}

fn finish(traffic: Traffic) -> Tally {
    let tally = traffic.stop().unwrap();
    println!("{tally:?}");
    assert!(tally.per_second_running >= MIN_RATE, "{tally:?}");
    assert!(tally.overflowed <= tally.sent * MAX_OVERFLOW_PER_MILLE / 1000, "{tally:?}");
    tally
}

/// Stops a process with SIGTERM and asserts a clean, timely exit.
fn drain(process: &mut Process) {
    let begun = Instant::now();
    let status = process.stop(PATIENCE).unwrap();
    assert!(status.success(), "{status}");
    assert!(begun.elapsed() < DRAIN, "{:?}", begun.elapsed());
}

fn problems(fleet: &Fleet) -> String {
    std::fs::read_to_string(fleet.data().join("status/problems.txt")).unwrap_or_default()
}

mod alone {
    use super::*;

    #[test]
    fn no_verdict_is_wrong_while_agent_and_operator_restart() {
        let (mut fleet, _directory) = fleet("slkw");
        let traffic = start(&fleet);
        passed(&traffic, "nothing happens");

        drain(fleet.edges[0].agent.as_mut().unwrap());
        passed(&traffic, "agent SIGTERM");
        fleet.start_agent(0).unwrap();
        fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();
        passed(&traffic, "agent started again");
        fleet.edges[0].agent.as_mut().unwrap().kill().unwrap();
        passed(&traffic, "agent SIGKILL");
        fleet.start_agent(0).unwrap();
        fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();
        passed(&traffic, "agent started again");
        fleet.operator.as_mut().unwrap().kill().unwrap();
        passed(&traffic, "operator SIGKILL");
        fleet.start_operator().unwrap();
        fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();
        passed(&traffic, "operator started again");
        let before = fleet.epoch().unwrap();
        drain(fleet.operator.as_mut().unwrap());
        passed(&traffic, "operator SIGTERM");
        let log = fleet.edges[0].agent.as_ref().unwrap().log();
        assert!(log.contains("the operator is restarting"), "the agent was notified");
        fleet.start_operator().unwrap();
        fleet.wait_ready("edge", 1, "", PATIENCE).unwrap();
        assert_eq!(fleet.epoch().unwrap(), before, "the committed epoch is persisted");
        passed(&traffic, "operator started again");

        let tally = finish(traffic);
        assert_eq!(tally.wrong(), 0, "{tally:?}");
        assert!(tally.sent >= 9 * PACKETS_PER_STEP, "{tally:?}");
    }

    #[test]
    fn no_verdict_is_wrong_while_policies_are_replaced_and_broken() {
        let (fleet, _directory) = fleet("slkp");
        let traffic = start(&fleet);
        let mut hash = fleet.wait_ready("edge", 1, "", PATIENCE).unwrap().hash;
        let (mut longest, mut pause, begun) = (Duration::ZERO, Duration::ZERO, Instant::now());
        for version in 1..=100 {
            if version % 10 == 0 {
                fleet.write_policy("edge.yaml", "kind: [broken").unwrap();
                eventually(PATIENCE, || Ok(problems(&fleet).contains("edge.yaml").then_some(()))).unwrap();
            }
            fleet.write_policy("edge.yaml", &policy(version)).unwrap();
            hash = fleet.wait_ready("edge", 1, &hash, PATIENCE).unwrap().hash;
            longest = longest.max(traffic.longest_gap());
            pause = pause.max(traffic.longest_pause());
        }
        println!("100 replacements, 10 of them after a broken one: {:?} each", begun.elapsed() / 100);
        print_gap("over all of them", longest, pause);
        let tally = finish(traffic);
        assert_eq!(tally.wrong(), 0, "{tally:?}");
    }

    #[test]
    fn a_recreated_interface_is_filtered_within_a_second() {
        let (fleet, _directory) = fleet("slki");
        let edge = &fleet.edges[0].netns;
        let mut traffic = start(&fleet);
        assert_eq!(traffic.leaked(), 0);
        traffic.judge_nothing();
        edge.ip(&["link", "del", "eth0"]).unwrap();
        let hub_end = End { netns: &fleet.hub, interface: "to-edge-1", addresses: &["10.80.1.1/24"] };
        connect(hub_end, End { netns: edge, interface: "eth0", addresses: &["10.80.1.2/24"] }).unwrap();
        let up = Instant::now();
        eventually(PATIENCE, || {
            Ok(edge.ip(&["-d", "link", "show", "dev", "eth0"])?.contains("sluice_xdp").then_some(()))
        })
        .unwrap();
        let attached = up.elapsed();
        // The hub discards packets until it has resolved the new interface's MAC address.
        eventually(PATIENCE, || {
            Ok(fleet.hub.ip(&["neigh", "show", "10.80.1.2"])?.contains("lladdr").then_some(()))
        })
        .unwrap();
        traffic.judge_from_now().unwrap();
        println!("link up → filtered: {attached:?}; {} datagrams came before", traffic.leaked());
        assert!(attached < Duration::from_secs(1), "{attached:?}{}", fleet.log_tails());
        traffic.flow(10 * PACKETS_PER_STEP, PATIENCE).unwrap();
        let tally = finish(traffic);
        assert_eq!(tally.wrong(), 0, "{tally:?}");
    }

    /// A control test, which shows that the leak counter can detect a gap.
    #[test]
    fn a_deliberate_detach_is_counted() {
        let (mut fleet, _directory) = fleet("slkd");
        let traffic = start(&fleet);
        drain(fleet.edges[0].agent.as_mut().unwrap());
        let mut detach =
            fleet.edges[0].netns.command(sluice_testkit::process::program("sluice-agent").unwrap());
        detach.arg("detach").arg("--bpffs").arg(fleet.bpffs(0));
        detach.arg("--state").arg(fleet.options.directory.join("state-edge-1"));
        assert!(detach.status().unwrap().success());
        traffic.flow(PACKETS_PER_STEP, PATIENCE).unwrap();
        let tally = traffic.stop().unwrap();
        assert!(tally.leaked > 0, "{tally:?}");
    }
}
