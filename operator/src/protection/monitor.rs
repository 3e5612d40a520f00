//! Runs the flood monitor on the leader: feeds it sFlow samples, and passes its findings and reports to the reconciler.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use sluice_distribute::{Flows, SenderFlows};
use sluice_flood::detect::{Capacity, Finding, Sample, Sender, Sources, Tally};
use sluice_flood::mitigation::SourceWatch;
use sluice_flood::monitor::{Monitor, Report, Watched};
use sluice_flood::standby;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::counters::ProtectionCounters;
use super::intake::Intake;
use crate::clock::monotonic_now;

const TICK: Duration = Duration::from_millis(100);
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// An escalation waits for a report while its flood fills the uplink.
const UPLINK_REPORT_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum number of concurrent analyses. Further suspects wait until they are due again.
const MAX_ANALYSES: usize = 4;

pub enum MonitorEvent {
    Found {
        protection_uid: String,
        finding: Box<Finding>,
    },
    /// A node has armed a defence by itself.
    Armed {
        node: String,
        report: Box<standby::Report>,
    },
    /// Comes regularly while there is a protection.
    Report {
        report: Report,
        /// By protection uid.
        tallies: BTreeMap<String, Tally>,
    },
    /// The current sources of floods, by the name of their record.
    Sources(BTreeMap<String, Sources>),
}

/// Runs until the reconciler closes its channels.
pub async fn run(
    flows: Flows,
    mut watched: watch::Receiver<Watched>,
    events: mpsc::Sender<MonitorEvent>,
    counters: Arc<ProtectionCounters>,
) {
    let mut monitor = Monitor::new(Capacity::FLEET);
    let mut intake = Intake::new(counters.clone());
    let mut flows = flows.subscribe();
    let mut analyses = JoinSet::new();
    let mut sources = SourceWatch::new(monotonic_now().0);

    let mut tick = interval(TICK);
    let mut report = interval(REPORT_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    report.set_missed_tick_behavior(MissedTickBehavior::Delay);
    watched.mark_changed();

    loop {
        let is_watching = monitor.protections().next().is_some();
        // A busy reconciler may miss an event. The next analysis or report replaces it.
        tokio::select! {
            changed = watched.changed() => match changed {
                Ok(()) => monitor.configure(&watched.borrow_and_update(), monotonic_now().0),
                Err(_) => return,
            },
            Some(analysed) = analyses.join_next() => match analysed {
                Ok(Some(event)) => {
                    _ = events.try_send(event);
                }
                Ok(None) => {}
                Err(error) => tracing::error!(%error, "the analysis of a flood failed"),
            },
            _ = tick.tick(), if is_watching => {
                let now = monotonic_now().0;
                intake.expire(now);
                analyse_suspects(&mut monitor, &mut analyses, now);
            }
            _ = report.tick(), if is_watching => {
                let tallies = monitor.take_tallies(monotonic_now().0);
                _ = events.try_send(MonitorEvent::Report { report: monitor.report(), tallies });
                let current = sources.take(monitor.protections().map(|protection| &protection.settings), monotonic_now().0);
                if !current.is_empty() {
                    _ = events.try_send(MonitorEvent::Sources(current));
                }
                if monitor.protections().any(|protection| protection.settings.guards_uplink) {
                    report.reset_after(UPLINK_REPORT_INTERVAL);
                }
            }
            received = flows.recv() => match received {
                Ok(batch) => {
                    let now = monotonic_now().0;
                    intake.read(&batch, now, |sender, samples| observe(&mut monitor, &mut sources, sender, samples, now));
                    pass_on_armed(&batch, &monitor, &events);
                    for report in batch.batch.loads.iter().filter_map(|text| standby::LoadReport::decode(text)) {
                        monitor.observe_loads(&batch.sender, &report, now);
                    }
                }
                Err(RecvError::Lagged(batches)) => counters.batches_skipped.add(batches),
                Err(RecvError::Closed) => return,
            },
        }
    }
}

fn observe(monitor: &mut Monitor, sources: &mut SourceWatch, sender: &Sender, samples: &[Sample], now: i64) {
    monitor.observe(sender, samples, now);
    for protection in monitor.protections() {
        if sender.is_switch || protection.nodes.contains(&*sender.name) {
            sources.observe(&protection.settings, samples);
        }
    }
}

/// Passes a node's reports of armed defences to the reconciler.
///
/// Skips the reports that this release cannot read, and those for a protection that does not select the node.
fn pass_on_armed(
    SenderFlows { sender, batch, .. }: &SenderFlows,
    monitor: &Monitor,
    events: &mpsc::Sender<MonitorEvent>,
) {
    // Findings keep half of the queue, because a large fleet sends many reports and repeats them.
    let reports = batch.armed.iter().take_while(|_| events.capacity() > events.max_capacity() / 2);
    for report in reports.filter_map(|encoded| standby::Report::decode(encoded).ok()) {
        if monitor.selects(&report.protection, sender) {
            _ = events.try_send(MonitorEvent::Armed { node: sender.clone(), report: Box::new(report) });
        }
    }
}

fn analyse_suspects(monitor: &mut Monitor, analyses: &mut JoinSet<Option<MonitorEvent>>, now: i64) {
    let room = MAX_ANALYSES.saturating_sub(analyses.len());
    for (protection_uid, suspect) in monitor.tick(now).into_iter().take(room) {
        analyses.spawn_blocking(|| {
            suspect
                .analyse()
                .map(|finding| MonitorEvent::Found { protection_uid, finding: Box::new(finding) })
        });
    }
}
