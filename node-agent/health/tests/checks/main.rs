//! Runs health checks against servers on the loopback interface, and against a simulated backend behind a tunnel.

mod backend;
mod protocols;
mod schedule;
mod tunnel;

use std::time::Duration;

use sluice_health::{Check, CheckId, Checks, Health, Route, watch};
use sluice_plan::Probe;
use sluice_tunnel::Sessions;
use tokio::sync::watch as channel;
use tokio::task::JoinHandle;
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(20);
/// The timeout of checks that are meant to time out.
const SHORT: Duration = Duration::from_millis(300);

/// A check that runs once within a test, and whose first result counts.
fn check(probe: Probe, route: Route) -> Check {
    Check {
        probe,
        route,
        pace: None,
        interval: Duration::from_secs(600),
        timeout: PATIENCE / 2,
        rise: 1,
        fall: 1,
    }
}

fn http(path: &str, tls: bool) -> Probe {
    Probe::Http { path: path.into(), host: String::new(), tls }
}

fn udp(expect: &str) -> Probe {
    Probe::Udp { send: b"are you there".into(), expect: expect.into() }
}

struct Checker {
    wanted: channel::Sender<Checks>,
    results: channel::Receiver<Vec<Health>>,
    task: JoinHandle<()>,
}

impl Checker {
    fn start(sessions: Option<Sessions>) -> Checker {
        let (wanted, checks) = channel::channel(Checks::new());
        let (sender, results) = channel::channel(Vec::new());
        Checker { wanted, results, task: tokio::spawn(watch(checks, sender, sessions)) }
    }

    /// A check's position is its identity.
    fn want(&self, checks: impl IntoIterator<Item = Check>) {
        let id = |position: usize| CheckId { policy: position.to_string(), backend: [192, 0, 2, 12].into() };
        self.wanted.send_replace((0..).map(id).zip(checks).collect());
    }

    async fn until(&mut self, condition: impl FnMut(&Vec<Health>) -> bool) -> Vec<Health> {
        let seen = timeout(PATIENCE, self.results.wait_for(condition)).await;
        seen.expect("in time").expect("the checks run").clone()
    }
}

/// Returns the first result of a check.
async fn outcome(check: Check, sessions: Option<Sessions>) -> Result<(), String> {
    let mut checker = Checker::start(sessions);
    checker.want([check]);
    let health = checker.until(|results| !results.is_empty()).await.remove(0);
    if health.healthy { Ok(()) } else { Err(health.detail) }
}

#[track_caller]
fn assert_fails(outcome: Result<(), String>, expected: &str) {
    assert!(
        outcome.as_ref().is_err_and(|detail| detail.contains(expected)),
        "{outcome:?} lacks {expected:?}"
    );
}
