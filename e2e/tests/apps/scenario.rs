//! Plays one flood twice, in the modes Auto and Observe, and compares how often each kind of client is served.

use std::net::IpAddr;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use sluice_e2e::protection::PATIENCE;
use sluice_testkit::process::eventually;

use super::stage::{RATE, Stage};

/// Of each kind of client.
const ATTEMPTS: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Place {
    Node,
    Pod,
    /// A load balancer on one node, with its backend on another.
    Vip,
    /// The node forwards the requests, and the answers take another way.
    BehindOneWayRouter,
}

#[derive(Clone, Copy)]
pub struct Scenario {
    /// A function `serve_…` of `programs.sh`, and its port.
    pub server: (&'static str, u16),
    pub address: IpAddr,
    pub place: Place,
    /// A line of the protection's spec.
    pub spec: &'static str,
    /// An nftables chain for the router.
    pub firewall: &'static str,
    pub has_operator: bool,
    /// Functions `ask_…`. The regulars also ask before the flood, from the same addresses.
    pub regulars: &'static [&'static str],
    pub newcomers: &'static [&'static str],
    pub flood: fn(u64, IpAddr) -> Vec<u8>,
    /// The clients come this many seconds into the flood. From then on, at least the share `dropped` of it must be dropped.
    pub after: u64,
    pub dropped: f64,
    /// The reason of a warning that the protection must get.
    pub warning: Option<&'static str>,
}

impl Scenario {
    pub fn check(self) {
        let stages = ["Auto", "Observe"].map(|mode| Stage::start(&self, mode).unwrap());
        let played = scope(|scope| {
            stages.each_ref().map(|stage| scope.spawn(|| self.play(stage))).map(|one| one.join().unwrap())
        });
        let ([(dropped, failures), (_, control)], fleet) = (played, &stages[0].fleet);
        println!("{}: {:.1} % of the flood dropped after {} s", self.server.0, 100.0 * dropped, self.after);
        let kinds = self
            .regulars
            .iter()
            .map(|one| ("regular", one))
            .chain(self.newcomers.iter().map(|one| ("new", one)));
        for (((age, client), own), control) in kinds.zip(&failures).zip(&control) {
            println!(
                "  {age} {client}: {} of {ATTEMPTS} served, {} under Observe",
                ATTEMPTS - own.len(),
                ATTEMPTS - control.len()
            );
        }
        for (own, control) in failures.iter().zip(&control) {
            assert!(own.len() <= control.len() && own.len() < ATTEMPTS, "{failures:#?}{}", fleet.log_tails());
        }
        assert!(dropped >= self.dropped, "{}", fleet.log_tails());
        if let Some(reason) = self.warning {
            let is_reported = || Ok(format!("{:?}", fleet.statuses()?).contains(reason).then_some(()));
            eventually(PATIENCE / 3, is_reported)
                .unwrap_or_else(|_| panic!("no {reason}: {:?}", fleet.statuses()));
        }
    }

    /// Returns the share of the flood that was dropped, and the failures of each kind of client.
    fn play(&self, stage: &Stage) -> (f64, Vec<Vec<String>>) {
        for _ in 0..2 {
            assert_eq!(ask_all(stage, self.regulars).concat(), [""; 0], "before the flood");
        }
        sleep(Duration::from_secs(3));
        let mut flooding = stage.flood(RATE, self.flood);
        sleep(Duration::from_secs(self.after));
        let (since, failures) = (Instant::now(), ask_all(stage, &[self.regulars, self.newcomers].concat()));
        (flooding.share_dropped(since), failures)
    }
}

/// The attempts of one kind overlap. The next kind waits for them.
fn ask_all(stage: &Stage, clients: &[&str]) -> Vec<Vec<String>> {
    let ask = |(kind, client): (usize, &&str)| {
        scope(|scope| {
            let attempts = Vec::from_iter((0..ATTEMPTS).map(|attempt| {
                sleep(Duration::from_millis(300));
                scope.spawn(move || stage.ask(client, kind * ATTEMPTS + attempt))
            }));
            attempts.into_iter().filter_map(|attempt| attempt.join().unwrap().err()).collect()
        })
    };
    clients.iter().enumerate().map(ask).collect()
}
