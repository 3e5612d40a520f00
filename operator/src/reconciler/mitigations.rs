//! Connects the ledger of mitigations to the monitor, the index, the raft store and the webhooks.

use std::collections::BTreeMap;
use std::sync::Arc;

use ipnet::IpNet;
use sluice_address_set::AddressSet;
use sluice_crds::Kind;
use sluice_distribute::Flows;
use sluice_feed::Targets;
use sluice_flood::detect::{Rate, Settings};
use sluice_flood::mitigation::{Changes, DecisionError, Ledger, Mitigation, MitigationPhase, Observation};
use sluice_flood::monitor::{Report, Watched, WatchedProtection};
use sluice_index::{Index, ObjectKey, Snapshot};
use sluice_plan::{Capacity, Load, Sflow};
use sluice_policy::{Protection, StandbyDecisions};
use sluice_problem::Reason;
use sluice_raft::{Bytes, Command, Leadership, ProposeError, State};
use sluice_status::NodeCounts;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

use crate::clock::{Timestamps, now};
use crate::fleet_status::{FleetStatus, ProtectionState};
use crate::protection::counters::ProtectionCounters;
use crate::protection::monitor::{self, MonitorEvent};
use crate::protection::pause::Pause;
use crate::protection::surges::Surges;
use crate::protection::upstream::IndexedNetwork;
use crate::protection::usual_rates::KeptRates;
use crate::protection::webhooks::{News, Webhooks};
use crate::protection::{node_warnings, switches};
use crate::stored;

/// The number of events that can wait for the reconciler.
const EVENT_QUEUE: usize = 64;
/// If the nodes count more than this multiple of a flood's sampled rate, samples are missing.
const MAX_COUNTED_PER_SAMPLED: f64 = 2.0;

/// A user's request. The reply follows the commit.
pub enum Decision {
    Mitigation { name: String, approve: bool, limit: Option<u32>, reply: DecisionReply },
    Pause { is_paused: bool, reply: oneshot::Sender<()> },
}

type DecisionReply = oneshot::Sender<Result<MitigationPhase, DecisionError>>;

pub struct Mitigations {
    ledger: Ledger,
    watched: watch::Sender<Watched>,
    sflow: watch::Sender<Sflow>,
    webhooks: Webhooks,
    surges: Surges,
    counters: Arc<ProtectionCounters>,
    baseline_samples: BTreeMap<String, u64>,
    /// The lowered thresholds, by protection uid.
    lowered: BTreeMap<String, Vec<(IpNet, u32)>>,
    /// The load balancers' capacities that their backends exceed together, by protection uid.
    divided: BTreeMap<String, Vec<(Load, Capacity)>>,
    usual_rates: KeptRates,
    pause: Pause,
    /// The changes in the plan that is being committed.
    committing: Changes,
    replies: Vec<(DecisionReply, MitigationPhase)>,
    pause_replies: Vec<oneshot::Sender<()>>,
    tasks: JoinSet<()>,
}

impl Mitigations {
    pub fn restore(committed: &State, index: &mut Index, now: i64) -> Mitigations {
        let counters = Arc::<ProtectionCounters>::default();
        let mitigations = Mitigations {
            ledger: Ledger::restore(stored::mitigations::read(committed), now),
            watched: watch::Sender::default(),
            sflow: watch::Sender::default(),
            webhooks: Webhooks::new(counters.clone()),
            surges: Surges::default(),
            counters,
            baseline_samples: BTreeMap::new(),
            lowered: BTreeMap::new(),
            divided: BTreeMap::new(),
            usual_rates: KeptRates::read(committed, now),
            pause: Pause::read(committed),
            committing: Changes::default(),
            pause_replies: Vec::new(),
            replies: Vec::new(),
            tasks: JoinSet::new(),
        };
        mitigations.update_index(index);
        mitigations
    }

    /// Starts the monitor and the sFlow listener, which end with this value.
    pub fn start(&mut self, flows: &Flows) -> mpsc::Receiver<MonitorEvent> {
        let (events, receiver) = mpsc::channel(EVENT_QUEUE);
        self.tasks.spawn(monitor::run(
            flows.clone(),
            self.watched.subscribe(),
            events,
            self.counters.clone(),
        ));
        self.tasks.spawn(switches::run(self.sflow.subscribe(), flows.clone(), self.counters.clone()));
        receiver
    }

    pub fn state(&self) -> ProtectionState<'_> {
        ProtectionState {
            records: self.ledger.records(),
            baseline_samples: &self.baseline_samples,
            counters: &self.counters,
            is_paused: self.pause.is_on(),
        }
    }

    /// Returns true if there is something to commit.
    pub fn on_event(&mut self, event: MonitorEvent, index: &Index, status: &FleetStatus) -> bool {
        let protections = self.pause.apply(index.protections());
        let protections: Vec<&Protection> = protections.iter().collect();
        let find = |uid: &str| protections.iter().find(|protection| protection.object.uid == uid);
        let mut have_thresholds_changed = false;
        match event {
            MonitorEvent::Found { protection_uid, mut finding } => {
                finding.sources.locate(|address| status.addresses.origin(address));
                node_warnings::add_cause(&mut finding, &protection_uid, status);
                if let Some(protection) = find(&protection_uid) {
                    self.ledger.add(protection, *finding, now());
                }
            }
            MonitorEvent::Armed { node, report } => {
                if let Some(protection) = find(&report.protection) {
                    self.ledger.adopt(protection, &node, &report, now());
                }
            }
            MonitorEvent::Sources(current) => {
                for (name, mut sources) in current {
                    sources.locate(|address| status.addresses.origin(address));
                    self.ledger.set_sources(&name, sources);
                }
            }
            MonitorEvent::Report { report, tallies } => {
                for (uid, tally) in tallies {
                    if let Some(protection) = find(&uid) {
                        self.ledger.measure(protection, tally, &status.balancers, now());
                    }
                }
                have_thresholds_changed = self.apply_report(report, &protections, index, status);
            }
        }
        self.ledger.name_services(&status.balancers);
        have_thresholds_changed || self.ledger.has_changes() || self.usual_rates.has_changed()
    }

    /// Returns true if the lowered thresholds or the divided capacities have changed.
    fn apply_report(
        &mut self,
        report: Report,
        protections: &[&Protection],
        index: &Index,
        status: &FleetStatus,
    ) -> bool {
        self.observe_active_records(&report, protections, status);
        // A new leader does not know of a pause until the node has reported.
        if status.settled {
            for protection in protections {
                let uid = &protection.object.uid;
                self.ledger.set_node_pauses(uid, node_warnings::pauses(uid, status));
            }
        }
        self.ledger.set_silent_nodes(silent_nodes(status));
        self.baseline_samples = report.baseline_samples;
        self.usual_rates.update(report.usual, now());

        for protection in protections {
            self.ledger.escalate(protection, &IndexedNetwork(index), now());
        }
        self.ledger.advance(protections, now());

        let have_thresholds_changed = self.lowered != report.lowered || self.divided != report.divided;
        self.lowered = report.lowered;
        self.divided = report.divided;
        have_thresholds_changed
    }

    /// Gives each active record the sampled rate of its flood, and the nodes' results for its rules.
    fn observe_active_records(&mut self, report: &Report, protections: &[&Protection], status: &FleetStatus) {
        let active: Vec<_> =
            self.ledger.records().iter().filter(|record| record.is_active()).cloned().collect();
        for record in &active {
            let Some(protection) =
                protections.iter().find(|protection| protection.object.uid == record.protection_uid)
            else {
                continue;
            };
            let sampled = report.floods.get(&record.name).cloned().unwrap_or_default();
            let key = ObjectKey::new(Kind::XdpMitigation, "", &record.name);
            let counts = status.objects.get(&key).map(|(_, counts)| counts);

            self.ledger.observe(protection, &record.name, observation(sampled.rate, counts), now());
            self.ledger.review(&record.name, &sampled, now());
            if let Some(counts) = counts
                && is_conclusive(counts)
            {
                self.ledger.set_load_failure(&record.name, load_failure(counts));
            }
        }
    }

    /// Returns true if there is something to commit.
    pub fn decide(&mut self, decision: Decision) -> bool {
        match decision {
            Decision::Mitigation { name, approve, limit, reply } => {
                let decided = match limit {
                    Some(per_second) => self.ledger.approve_limit(&name, per_second),
                    None => self.ledger.decide(&name, approve),
                };
                match decided {
                    Ok(phase) => self.replies.push((reply, phase)),
                    Err(error) => {
                        // The caller may have disconnected.
                        _ = reply.send(Err(error));
                    }
                }
            }
            Decision::Pause { is_paused, reply } => {
                tracing::warn!(
                    "a user has {} automatic dropping",
                    if is_paused { "paused" } else { "resumed" }
                );
                self.pause.set(is_paused);
                self.pause_replies.push(reply);
            }
        }
        !self.replies.is_empty() || !self.pause_replies.is_empty()
    }

    /// Applies the approval annotations. Returns true if there is something to commit.
    pub fn apply_approvals(&mut self, approvals: &BTreeMap<String, bool>) -> bool {
        for (name, approve) in approvals {
            self.ledger.apply_annotation(name, *approve);
        }
        self.ledger.has_changes()
    }

    /// Puts the current filters into the index, and returns the records to commit with the plans.
    pub fn prepare(&mut self, index: &mut Index) -> Vec<(String, Bytes)> {
        let protections = self.pause.apply(index.protections());
        self.ledger.advance(&Vec::from_iter(&protections), now());
        self.update_index(index);
        self.committing = self.ledger.take_changes();
        let changed =
            self.ledger.records().iter().filter(|record| self.committing.names.contains(&record.name));
        changed
            .map(|record| stored::mitigations::entry(record))
            .chain(self.usual_rates.take_entry())
            .chain(self.pause.take_entry())
            .collect()
    }

    /// Tells the monitor and the listener what to watch.
    pub fn watch(&self, index: &Index, snapshot: &Snapshot) {
        self.sflow.send_if_modified(|sflow| {
            let has_changed = *sflow != snapshot.fleet.sflow;
            *sflow = snapshot.fleet.sflow.clone();
            has_changed
        });

        let mut cluster = None;
        let watched = index.protections().map(|protection| {
            let uid = &protection.object.uid;
            let prefixes = Arc::new(AddressSet::collect(protection.never_drop.iter().copied()));
            let sets = protection.never_drop_sets.iter().filter_map(|name| snapshot.sets.get(name));
            let records = self.ledger.records().iter().filter(|record| record.protection_uid == *uid);
            let settings = Settings {
                disabled_defences: protection.disabled_defences.clone(),
                guards_uplink: protection.upstream.is_some(),
                targets: protection.targets.clone(),
                threshold: protection.threshold,
                never_drop: sets.map(|set| set.addresses.clone()).chain([prefixes]).collect(),
                cluster: Arc::clone(cluster.get_or_insert_with(|| Arc::new(index.cluster_addresses()))),
                known: records.filter_map(|record| record.known_flood()).collect(),
            };
            let nodes = snapshot.nodes_with(|filter| filter.object.uid == *uid).cloned().collect();
            (uid.clone(), Arc::new(WatchedProtection { settings, nodes, usual: self.usual_rates.of(uid) }))
        });
        self.watched.send_replace(watched.collect());
    }

    /// Announces what was committed, and removes forgotten records from the store.
    ///
    /// # Errors
    /// The store failed, or this replica is no longer the leader.
    pub async fn committed(&mut self, leadership: &Leadership, index: &Index) -> Result<(), ProposeError> {
        let Changes { mut names, transitions, outcomes } = std::mem::take(&mut self.committing);
        // The callers may have disconnected.
        for (reply, phase) in self.replies.drain(..) {
            _ = reply.send(Ok(phase));
        }
        for reply in self.pause_replies.drain(..) {
            _ = reply.send(());
        }

        let fleet = &index.state().fleet;
        let webhooks = &fleet.notifications.webhooks;
        let targets = || Arc::new(Targets::new(fleet, index.own_addresses()));
        for record in transitions {
            if record.is_in_doubt() && !self.surges.is_news(&record, now()) {
                tracing::info!(mitigation = record.name, phase = %record.shown_phase(), "{}", record.summary());
                continue;
            }
            tracing::warn!(mitigation = record.name, phase = %record.shown_phase(), "{}", record.summary());
            self.webhooks.announce(webhooks, News::Transition(record), targets());
        }
        for record in outcomes {
            let news = News::Outcome(record.clone());
            tracing::info!(mitigation = record.name, "{}", news.text());
            self.webhooks.announce(webhooks, news, targets());
        }

        // The names that remain belong to forgotten records.
        for record in self.ledger.records() {
            names.remove(&record.name);
        }
        for name in names {
            leadership.propose(Command::RemoveBlob { key: stored::mitigations::key(&name) }).await?;
        }
        Ok(())
    }

    fn update_index(&self, index: &mut Index) {
        let filter = |record: &Arc<Mitigation>| {
            let protection =
                index.protections().find(|protection| protection.object.uid == record.protection_uid)?;
            let log =
                |error: &_| tracing::error!(mitigation = record.name, %error, "a mined rule is not valid");
            record.to_filter(protection).inspect_err(log).ok().map(Arc::new)
        };
        let filters =
            self.ledger.records().iter().filter(|record| record.is_on_nodes()).filter_map(filter).collect();
        index.set_mitigations(filters);

        let mut decisions = BTreeMap::<String, StandbyDecisions>::new();
        for record in self.ledger.records() {
            record.add_decisions(decisions.entry(record.protection_uid.clone()).or_default());
        }
        for (uid, lowered) in &self.lowered {
            decisions.entry(uid.clone()).or_default().lowered.clone_from(lowered);
        }
        for (uid, divided) in &self.divided {
            decisions.entry(uid.clone()).or_default().divided_capacities.clone_from(divided);
        }
        index.steer_standby(decisions, self.pause.is_on());

        let requests =
            self.ledger.records().iter().filter_map(|record| IndexedNetwork(index).request(record)).collect();
        index.set_escalations(requests);

        // A record with only one witness applies only on that node.
        // If the switches are the witness, no node gets it.
        let confined = |record: &Arc<Mitigation>| {
            Some((record.uid.clone(), record.kind.sole_witness()?.node().map(str::to_owned)))
        };
        index.confine_mitigations(self.ledger.records().iter().filter_map(confined).collect());
    }
}

/// Returns the time of the last report of each disconnected node, in Unix milliseconds.
fn silent_nodes(status: &FleetStatus) -> BTreeMap<String, i64> {
    let now = Timestamps::now();
    let silent = status.nodes.iter().filter(|(_, node)| node.greeted && !node.connected);
    silent.map(|(name, node)| (name.clone(), now.to_wall(node.last_report))).collect()
}

/// Returns the rate of a flood, and the number of its packets that the nodes have dropped.
///
/// Counters stand in for samples that do not arrive, such as those of an agent that cannot sample.
fn observation(sampled: Rate, counts: Option<&NodeCounts>) -> Observation {
    let (dropped, packets_per_second) =
        counts.map_or_default(|counts| (counts.dropped_packets, counts.dropped_per_second));
    let lacks_samples = packets_per_second > MAX_COUNTED_PER_SAMPLED * sampled.packets_per_second;
    Observation {
        rate: if lacks_samples { Rate { packets_per_second, ..sampled } } else { sampled },
        dropped,
    }
}

/// Whether the counts show that the nodes have rejected the rules, or that all have loaded them.
///
/// A node that is pending or unreachable has not recovered. After a leader change, that briefly applies to all nodes.
fn is_conclusive(counts: &NodeCounts) -> bool {
    counts.rejected > 0 || (counts.desired > 0 && counts.programmed == counts.desired)
}

/// Describes the nodes that have rejected a mitigation's filter. Nodes that are slow or unreachable have their own alerts.
fn load_failure(counts: &NodeCounts) -> Option<String> {
    let NodeCounts { rejected, desired, failing, .. } = counts;
    let example = failing.iter().find(|failing| failing.problem.reason != Reason::Unreachable);
    let example =
        example.map_or_default(|failing| format!(" ({}: {})", failing.node, failing.problem.message));
    (*rejected > 0).then(|| format!("{rejected} of {desired} nodes could not load the rules{example}"))
}

#[cfg(test)]
mod tests {
    use sluice_problem::Problem;

    use super::*;

    #[test]
    fn only_a_rejection_or_a_complete_fleet_changes_the_load_failure() {
        let counts =
            |programmed, rejected| NodeCounts { desired: 3, programmed, rejected, ..NodeCounts::default() };
        assert!(!is_conclusive(&NodeCounts::default()) && !is_conclusive(&counts(2, 0)));
        assert!(is_conclusive(&counts(3, 0)) && load_failure(&counts(3, 0)).is_none());
        let failing = [("a", Reason::Unreachable, "silent"), ("b", Reason::TooManyRules, "65 filters")];
        let failing = failing
            .map(|(node, why, detail)| sluice_status::NodeProblem {
                node: node.to_owned(),
                problem: Problem::new(why, detail),
            })
            .into();
        let rejected = NodeCounts { failing, ..counts(1, 1) };
        assert!(is_conclusive(&rejected));
        assert_eq!(
            load_failure(&rejected).as_deref(),
            Some("1 of 3 nodes could not load the rules (b: 65 filters)")
        );
    }
}
