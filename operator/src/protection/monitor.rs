//! Feeds sFlow samples to one detector for each protection, and reports findings and the rates of known floods.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use sluice_detect::{Detector, Finding, Rate, Sample, Settings};
use sluice_distribute::{Flows, SenderFlows};
use sluice_sflow::{FlowSample, Output};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::counters::ProtectionCounters;
use super::sample_limit::SampleLimit;
use crate::clock::monotonic_ms;

const TICK: Duration = Duration::from_millis(100);
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// Analyses that run at one time. A suspect that finds no room is analysed at its next turn.
const MAX_ANALYSES: usize = 4;
/// Samples per second from one node or switch. An agent stays within twice the largest budget.
const SENDER_LIMIT: u32 = 20_000;
/// Larger values come from a broken or lying sender.
const MAX_SAMPLING_RATE: u32 = 1 << 24;
const MAX_FRAME_LENGTH: u32 = 1 << 19;

/// What the monitor watches, by protection uid.
pub type Watched = BTreeMap<String, Arc<WatchedProtection>>;

pub struct WatchedProtection {
    pub settings: Settings,
    /// The nodes whose samples count. Samples from switches count for every protection.
    pub nodes: HashSet<String>,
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
    pub rates: BTreeMap<String, Rate>,
    /// By protection uid.
    pub baseline_samples: BTreeMap<String, u64>,
}

struct Monitor {
    detectors: BTreeMap<String, (Detector, Arc<WatchedProtection>)>,
    limit: SampleLimit,
    counters: Arc<ProtectionCounters>,
}

/// Runs until the reconciler closes its channels.
pub async fn run(
    flows: Flows,
    mut watched: watch::Receiver<Watched>,
    events: mpsc::Sender<MonitorEvent>,
    counters: Arc<ProtectionCounters>,
) {
    let mut monitor = Monitor { detectors: BTreeMap::new(), limit: SampleLimit::default(), counters };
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
            _ = report.tick(), if is_watching => drop(events.try_send(MonitorEvent::Report(monitor.report()))),
            received = flows.recv() => match received {
                Ok(batch) => monitor.receive(&batch),
                Err(RecvError::Lagged(batches)) => monitor.counters.batches_skipped.add(batches),
                Err(RecvError::Closed) => return,
            },
        }
    }
}

impl Monitor {
    fn configure(&mut self, watched: &Watched) {
        let mut known = std::mem::take(&mut self.detectors);
        for (uid, protection) in watched {
            let new = || Detector::new(Settings::default(), monotonic_ms());
            let mut detector = known.remove(uid).map_or_else(new, |(detector, _)| detector);
            detector.configure(protection.settings.clone());
            self.detectors.insert(uid.clone(), (detector, protection.clone()));
        }
    }

    fn receive(&mut self, SenderFlows { sender, batch }: &SenderFlows) {
        let (now, mut samples) = (monotonic_ms(), Vec::new());
        self.counters.samples_lost.add(batch.lost);
        for datagram in &batch.datagrams {
            match sluice_sflow::decode(datagram) {
                Ok(decoded) => samples.extend(decoded.samples),
                Err(error) => {
                    tracing::debug!(sender, %error, "invalid sFlow datagram");
                    self.counters.datagrams_invalid.add(1);
                }
            }
        }
        let received = samples.len();
        samples.retain(|sample| {
            (1..=MAX_SAMPLING_RATE).contains(&sample.rate) && sample.header.frame_length <= MAX_FRAME_LENGTH
        });
        samples.truncate(self.limit.take(sender, samples.len(), SENDER_LIMIT, now));
        self.counters.samples_received.add(samples.len() as u64);
        self.counters.samples_rejected.add((received - samples.len()) as u64);
        for (detector, protection) in self.detectors.values_mut() {
            if protection.nodes.contains(sender) || sender.starts_with(Flows::SWITCH) {
                samples.iter().for_each(|sample| detector.observe(&to_sample(sample), now));
            }
        }
    }

    fn tick(&mut self, analyses: &mut JoinSet<Option<MonitorEvent>>) {
        let now = monotonic_ms();
        self.limit.expire(now);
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
            report.rates.extend(detector.known_rates().map(|(name, rate)| (name.to_owned(), rate)));
            report.baseline_samples.insert(uid.clone(), detector.baseline_samples() as u64);
        }
        report
    }
}

fn to_sample<'a>(flow: &FlowSample<'a>) -> Sample<'a> {
    let is_dropped = matches!(flow.output, Output::Discarded(_));
    Sample { header: flow.header.bytes, length: flow.header.frame_length, rate: flow.rate, is_dropped }
}
