//! Tests that faults on a node cause no wrong verdict and lose no policy change.
//!
//! Needs root.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod bpffs;
mod certificate;
mod churn;
mod crash_points;
mod fault_proxy;
mod hosts;
mod mitigations;
mod network;
mod probes;
mod process;
mod replicas;
mod upgrade;

use std::time::Duration;

use sluice_e2e::harness::fleet::{Fleet, Options};
use sluice_e2e::traffic::{Route, Traffic};

use probes::Probes;

const PATIENCE: Duration = Duration::from_secs(30);
const PER_SECOND: u64 = 20_000;
const PASSED: u16 = 7001;
const DROPPED: u16 = 7002;
/// Datagrams that must pass after each event, so that the tally includes the event's effects.
const AFTER: u64 = 2_000;

fn fleet(prefix: &str, edges: usize) -> (Fleet, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    (Fleet::build(Options::unique(prefix, edges, directory.path())).unwrap(), directory)
}

/// Starts traffic to an edge. The filter must pass one half and drop the other.
fn start(fleet: &Fleet, edge: usize) -> Traffic {
    let number = edge + 1;
    let route = Route {
        from: &fleet.hub,
        to: &fleet.edges[edge].netns,
        interface: &format!("to-edge-{number}"),
        address: format!("10.80.{number}.2").parse().unwrap(),
        passed: PASSED,
        dropped: DROPPED,
    };
    let traffic = Traffic::start(route, PER_SECOND).unwrap();
    flow(&traffic);
    traffic
}

/// Waits until `object` is Ready on the first node. Returns its hash, with probes and running traffic for that node.
fn watch(fleet: &Fleet, object: &str) -> (String, Probes, Traffic) {
    let hash = fleet.wait_ready(object, 1, "", PATIENCE).unwrap().hash;
    (hash, Probes::new(fleet, 0), start(fleet, 0))
}

/// Starts a one-node fleet that enforces version 0 of the filter `edge`, with probes and traffic.
fn enforcing(prefix: &str) -> (Fleet, tempfile::TempDir, String, Probes, Traffic) {
    let (mut fleet, directory) = fleet(prefix, 1);
    probes::write_objects(&fleet);
    fleet.write_policy("edge.yaml", &probes::policy(0)).unwrap();
    fleet.start().unwrap();
    let (hash, probes, traffic) = watch(&fleet, "edge");
    (fleet, directory, hash, probes, traffic)
}

fn flow(traffic: &Traffic) {
    traffic.flow(AFTER, PATIENCE).unwrap();
}

/// Stops the traffic and asserts that no packet got a wrong verdict.
fn finish(traffic: Traffic) {
    let tally = traffic.stop().unwrap();
    println!("{tally:?}");
    assert!(tally.overflowed <= tally.sent / 1000, "{tally:?}");
    assert_eq!(tally.wrong(), 0, "{tally:?}");
}
