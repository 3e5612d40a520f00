//! Feeds sFlow samples to one detector for each protection, and reports findings and the state of known floods.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use sluice_distribute::{Flows, SenderFlows};
use sluice_flood::detect::{Capacity, Detector, Finding, FloodReport, Settings, UsualRates};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::counters::ProtectionCounters;
use super::intake::Intake;
use crate::clock::monotonic_ms;

const TICK: Duration = Duration::from_millis(100);
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// An escalation waits for a report while its flood fills the uplink.
const UPLINK_REPORT_INTERVAL: Duration = Duration::from_millis(200);
/// Analyses that run at one time. A suspect that finds no room is analysed at its next turn.
const MAX_ANALYSES: usize = 4;

/// What the monitor watches, by protection uid.
pub type Watched = BTreeMap<String, Arc<WatchedProtection>>;

pub struct WatchedProtection {
    pub settings: Settings,
    /// The nodes whose samples count. Samples from switches count for every protection.
    pub nodes: HashSet<String>,
    /// The initial usual rates of a new detector.
    pub usual: Vec<UsualRates>,
}

pub enum MonitorEvent {
    Found {
        protection_uid: String,
        finding: Finding,
    },
    /// Comes regularly while there is a protection.
    Report(Report),
}

#[derive(Clone, Debug, Default)]
pub struct Report {
    /// By mitigation name.
    pub floods: BTreeMap<String, FloodReport>,
    /// By protection uid.
    pub baseline_samples: BTreeMap<String, u64>,
    /// By protection uid, for those that have any.
    pub usual: BTreeMap<String, Vec<UsualRates>>,
}

struct Monitor {
    detectors: BTreeMap<String, (Detector, Arc<WatchedProtection>)>,
    intake: Intake,
}

/// Runs until the reconciler closes its channels.
pub async fn run(
    flows: Flows,
    mut watched: watch::Receiver<Watched>,
    events: mpsc::Sender<MonitorEvent>,
    counters: Arc<ProtectionCounters>,
) {
    let mut monitor = Monitor { detectors: BTreeMap::new(), intake: Intake::new(counters.clone()) };
    let (mut flows, mut analyses) = (flows.subscribe(), JoinSet::new());
    let [mut tick, mut report] = [TICK, REPORT_INTERVAL].map(interval);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    report.set_missed_tick_behavior(MissedTickBehavior::Delay);
    watched.mark_changed();
    loop {
        let is_watching = !monitor.detectors.is_empty();
        // A busy reconciler may miss an event. The next analysis or report replaces it.
        tokio::select! {
            changed = watched.changed() => match changed {
                Ok(()) => monitor.configure(&watched.borrow_and_update()),
                Err(_) => return,
            },
            Some(analysed) = analyses.join_next() => match analysed {
                Ok(found) => Option::into_iter(found).for_each(|event| _ = events.try_send(event)),
                Err(error) => tracing::error!(%error, "the analysis of a flood failed"),
            },
            _ = tick.tick(), if is_watching => monitor.tick(&mut analyses),
            _ = report.tick(), if is_watching => {
                _ = events.try_send(MonitorEvent::Report(monitor.report()));
                if monitor.detectors.values().any(|(_, protection)| protection.settings.guards_uplink) {
                    report.reset_after(UPLINK_REPORT_INTERVAL);
                }
            }
            received = flows.recv() => match received {
                Ok(batch) => monitor.receive(&batch),
                Err(RecvError::Lagged(batches)) => counters.batches_skipped.add(batches),
                Err(RecvError::Closed) => return,
            },
        }
    }
}

impl Monitor {
    fn configure(&mut self, watched: &Watched) {
        let mut known = std::mem::take(&mut self.detectors);
        for (uid, protection) in watched {
            let new = || {
                Detector::new(Settings::default(), Capacity::FLEET, monotonic_ms())
                    .inheriting(&protection.usual)
            };
            let mut detector = known.remove(uid).map_or_else(new, |(detector, _)| detector);
            detector.configure(protection.settings.clone());
            self.detectors.insert(uid.clone(), (detector, protection.clone()));
        }
    }

    fn receive(&mut self, flows: &SenderFlows) {
        let now = monotonic_ms();
        self.intake.read(flows, now, |sender, samples| {
            for (detector, protection) in self.detectors.values_mut() {
                if sender.is_switch || protection.nodes.contains(&flows.sender) {
                    detector.observe(sender, samples, now);
                }
            }
        });
    }

    fn tick(&mut self, analyses: &mut JoinSet<Option<MonitorEvent>>) {
        let now = monotonic_ms();
        self.intake.expire(now);
        for (uid, (detector, _)) in &mut self.detectors {
            for suspect in detector.tick(now).into_iter().take(MAX_ANALYSES.saturating_sub(analyses.len())) {
                let protection_uid = uid.clone();
                analyses.spawn_blocking(|| {
                    suspect.analyse().map(|finding| MonitorEvent::Found { protection_uid, finding })
                });
            }
        }
    }

    fn report(&self) -> Report {
        let mut report = Report::default();
        for (uid, (detector, _)) in &self.detectors {
            report.floods.extend(detector.known_floods().map(|(name, flood)| (name.to_owned(), flood)));
            report
                .usual
                .extend(Some((uid.clone(), detector.usual_rates())).filter(|(_, usual)| !usual.is_empty()));
            report.baseline_samples.insert(uid.clone(), detector.baseline_samples() as u64);
        }
        report
    }
}
