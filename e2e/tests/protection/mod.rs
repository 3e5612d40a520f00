//! Tests DDoS protection on live nodes in directory mode, with real clients and generated floods.
//!
//! Needs root.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod capacity;
mod collectors;
mod defences;
mod floods;
mod full_node;
mod life_cycle;
mod standby;
mod surges;
mod views;

use std::time::Duration;

use sluice_e2e::harness::cluster::output;
use sluice_e2e::harness::fleet::Options;
use sluice_e2e::protection::flood::{Flooding, Outcome};
use sluice_e2e::protection::{PATIENCE, Site};
use sluice_testkit::process::{eventually, program};
use tempfile::TempDir;

const SECOND: Duration = Duration::from_secs(1);

/// Returns `None` if privileged tests are skipped.
fn site(prefix: &str, edges: usize, files: &[(&str, &str)]) -> Option<(Site, TempDir)> {
    (!sluice_testkit::skips_privileged()).then(|| {
        let directory = tempfile::tempdir().unwrap();
        (Site::start(Options::unique(prefix, edges, directory.path()), files).unwrap(), directory)
    })
}

fn cli(site: &Site, line: &str) -> anyhow::Result<String> {
    let mut command = site.fleet.hub.command(program("kubectl-sluice")?);
    output(command.args(line.split(' ')).arg("--data").arg(site.fleet.data()))
}

/// Waits until every edge drops the flood, and checks the flood and the clients for one more second.
fn assert_mitigated(site: &Site, flooding: &mut Flooding, name: &str) -> Outcome {
    let describe = || format!("{:#?}{}", site.mitigations(), site.fleet.log_tails());
    eventually(PATIENCE / 3, || Ok(flooding.outcome()))
        .unwrap_or_else(|_| panic!("{name} is not dropped: {}", describe()));
    std::thread::sleep(SECOND);
    let outcome = flooding.outcome().unwrap();
    let requests = site.clients.since(outcome.dropped_since);
    println!("{name}: {outcome:?}, {} requests", requests.sent);
    assert!(outcome.share_dropped >= 0.95, "{name}: {outcome:?}: {}", describe());
    assert!(requests.sent > 0 && requests.failures.is_empty(), "{name}: {requests:?}: {}", describe());
    outcome
}

/// Waits for a second in which the dropped share of the flood is as wanted.
fn wait_until(flooding: &mut Flooding, holds: fn(f64) -> bool) {
    eventually(PATIENCE / 4, || Ok(holds(flooding.share_dropped_during(SECOND)).then_some(()))).unwrap();
}

/// Asserts that every record so far has only proposed a limit.
fn assert_only_doubts(site: &Site, traffic: &str) {
    for (_, status) in site.mitigations().unwrap() {
        assert!(status.has_limit() && status.armed_by.is_empty(), "{traffic}: {status:#?}");
    }
}
