//! The leader's reconcile loop, a single task that owns the index and the node registry and decides when to plan.
//!
//! # Expected flow
//! A change in the desired state, an agent's `Hello` or a change in backend health leads to a new snapshot. The snapshot is
//! compiled into plans, which are committed to raft. The distribution server watches the committed state independently and serves
//! the plans. Apply results and other reports update only the fleet status, unless they advance or roll back a rollout.

mod agent_events;
mod agent_sessions;
mod deletions;
mod feeds;
mod handovers;
pub(crate) mod index_store;
mod known_nodes;
pub mod lint_cache;
pub mod mitigations;
mod rejected_edits;
mod takeover;
#[cfg(test)]
mod tests;
mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use sluice_balance::leader::PodLosses;
use sluice_checkpoint::Risk;
use sluice_distribute::Flows;
use sluice_distribute::replicas::RelayedEvent;
use sluice_feed::FeedStates;
use sluice_index::{Desired, Index, Snapshot};
use sluice_plan::encode;
use sluice_raft::{Blob, Bytes, Command, Leadership, ProposeError, Successors, Turns};
use sluice_status::{JOINING_MS, NodeRegistry};
use sluice_telemetry::Watchdog;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};

use crate::change_trace::{ChangeTracker, versions};
use crate::clock::{Timestamps, monotonic_ms, now};
use crate::fleet_status::address_facts::AddressFacts;
use crate::fleet_status::backend_health;
use crate::fleet_status::diagnose::DiagnoseRequest;
use crate::fleet_status::expected::ExpectedState;
use crate::fleet_status::machines::MachineWarnings;
use crate::fleet_status::rollout_progress::cut_off;
use crate::fleet_status::service_reports::local_services;
use crate::fleet_status::{self, FleetStatus, StatusSources};
use crate::hosts::HostResolver;
use crate::planner::{self, AllDrains, BackendStates, DrainsEndByStrays, FleetPlan};
use crate::reconciler::agent_sessions::AgentSessions;
use crate::reconciler::feeds::FeedManager;
use crate::reconciler::lint_cache::LintCache;
use crate::reconciler::mitigations::{Decision, Mitigations};
use crate::revisions;
use crate::takeover::{AheadNode, Exclusivity};
use agent_events::is_join;
use handovers::Handovers;
use known_nodes::KnownNodes;
use rejected_edits::RejectedEdits;
use turns::TurnQueue;

/// The minimum interval between two rebuilds of the fleet status.
const MIN_STATUS_INTERVAL: Duration = Duration::from_millis(5);
/// The next rebuild waits this multiple of the last one's duration, which limits rebuilds to about 10% of the time in any fleet.
const STATUS_BACKOFF_FACTOR: u32 = 10;
/// Without events, the status is rebuilt at its next deadline, and at least this often.
const MAX_STATUS_INTERVAL: Duration = Duration::from_secs(30);
/// With more objects than this, the status keeps its usual interval instead of following each plan at once.
const MANY_OBJECTS: usize = 500;
/// Changes within this time are combined into one plan.
const PLAN_DEBOUNCE: Duration = Duration::from_millis(5);
/// Joining nodes wait this multiple of the last plan's duration, so that a whole fleet joins in a few plans.
const JOIN_BACKOFF_FACTOR: u32 = 3;
/// Joining nodes also wait at least this long per connected node, because every stream checks each new epoch for changes.
const JOIN_DELAY_PER_NODE: Duration = Duration::from_micros(20);
/// After a plan, edits wait for this fraction of its duration, so that a stream of them leaves time for agent events.
const EDIT_PAUSE_DIVISOR: u32 = 4;

pub struct Reconciler {
    leadership: Leadership,
    /// The time for which the cluster had no leader before this one, if known.
    leaderless_for: Option<Duration>,
    /// The total time without a valid lease by which the registry's deadlines were already extended.
    lapses: Duration,
    index: Index,
    registry: NodeRegistry,
    sessions: AgentSessions,
    /// The cluster's nodes. `None` in directory mode, where every enrolled agent is a node.
    existing: Option<BTreeSet<String>>,
    /// Nodes that enforce an epoch that this store never committed.
    ahead: BTreeMap<String, AheadNode>,
    /// The monotonic time at which the first such node reported.
    first_ahead_at: Option<i64>,
    /// `None` if only `recover` admits those nodes.
    exclusivity: Option<Exclusivity>,
    fleet_plan: FleetPlan,
    /// Derived from `fleet_plan`.
    expected: ExpectedState,
    addresses: Arc<AddressFacts>,
    /// The backends' state from which the plans were made.
    backends: BackendStates,
    pod_losses: PodLosses,
    lints: LintCache,
    machine_warnings: MachineWarnings,
    published_at: Instant,
    /// The duration of the last rebuild of the fleet status.
    publish_took: Duration,
    /// The monotonic time at which the fleet status next changes without an event.
    next_deadline: Option<i64>,
    /// When the next drain ends, in Unix milliseconds. `None` once the plan for that moment is scheduled.
    drain_deadline: Option<i64>,
    /// The earliest time at which a joining node triggers a plan.
    join_not_before: Instant,
    fleet_status: watch::Sender<Arc<FleetStatus>>,
    /// The latest state of the source, even if it is unfit for planning.
    source: Arc<Desired>,
    /// The source was read.
    synced: bool,
    /// This leader has committed a plan. Until then, the snapshot may lack the node labels that selectors need.
    has_planned: bool,
    /// Tracks whether all nodes that had an agent are known, including those that this store lacks.
    known_nodes: KnownNodes,
    rejected_edits: RejectedEdits,
    handovers: Handovers,
    turns: TurnQueue,
    feeds: FeedManager,
    mitigations: Mitigations,
    checkpoint_risk: Option<Risk>,
    watchdog: Watchdog,
    changes: ChangeTracker,
}

/// The reconciler's input channels.
pub struct Inputs<'a> {
    pub desired: &'a mut watch::Receiver<Arc<Desired>>,
    /// Delivers the names of the nodes that already have a status, once.
    pub known_nodes: mpsc::Receiver<BTreeSet<String>>,
    pub agents: mpsc::Receiver<RelayedEvent>,
    /// Users' confirmations of a mass deletion.
    pub confirm_deletion: &'a mut mpsc::Receiver<()>,
    /// Users' confirmations of what the nodes lose in a recovery. The reply follows the commit.
    pub confirm_losses: &'a mut mpsc::Receiver<oneshot::Sender<()>>,
    pub diagnose_requests: &'a mut mpsc::Receiver<DiagnoseRequest>,
    pub decisions: &'a mut mpsc::Receiver<Decision>,
    pub checkpoint_risk: watch::Receiver<Option<Risk>>,
    pub flows: Flows,
}

impl Reconciler {
    /// Starts from the committed state. `leaderless_for` is the time for which the cluster had no leader.
    pub fn new(
        leadership: Leadership,
        leaderless_for: Option<Duration>,
        fleet_status: watch::Sender<Arc<FleetStatus>>,
        watchdog: Watchdog,
        changes: ChangeTracker,
        exclusivity: Option<Exclusivity>,
    ) -> Reconciler {
        let committed = leadership.raft().state().borrow().clone();
        let state = index_store::read(&committed);
        let mut registry = NodeRegistry::default();
        for name in state.nodes.keys() {
            registry.await_reconnect(name, leaderless_for, monotonic_ms());
        }
        backend_health::restore(&mut registry, &committed);
        let mut index = Index::restore(state).with_contents(feeds::contents(&committed));
        index.set_held_backends(planner::held_backends(&committed));
        let mitigations = Mitigations::restore(&committed, &mut index, now());
        let known_nodes = KnownNodes::new(!index.state().nodes.is_empty(), monotonic_ms());
        let (fleet_plan, mut lints) =
            (FleetPlan::committed(index.snapshot(), &committed), LintCache::default());
        let expected = ExpectedState::of(&fleet_plan, lints.of(&index, &fleet_plan.snapshot));
        Reconciler {
            leadership,
            leaderless_for,
            lapses: Duration::ZERO,
            addresses: Arc::new(AddressFacts::of(&index, &fleet_plan.snapshot)),
            fleet_plan,
            expected,
            backends: BackendStates::default(),
            pod_losses: PodLosses::default(),
            lints,
            machine_warnings: MachineWarnings::default(),
            index,
            registry,
            sessions: AgentSessions::default(),
            existing: None,
            ahead: BTreeMap::new(),
            first_ahead_at: None,
            exclusivity,
            published_at: Instant::now(),
            publish_took: Duration::ZERO,
            next_deadline: None,
            drain_deadline: None,
            join_not_before: Instant::now(),
            fleet_status,
            source: Arc::default(),
            synced: false,
            has_planned: false,
            known_nodes,
            rejected_edits: RejectedEdits::default(),
            handovers: Handovers::default(),
            turns: TurnQueue::new(Arc::unwrap_or_clone(committed.blob().unwrap_or_default())),
            feeds: FeedManager::default(),
            mitigations,
            checkpoint_risk: None,
            watchdog,
            changes,
        }
    }

    /// Runs until it is dropped.
    ///
    /// # Errors
    /// The store failed, or this replica is no longer the leader.
    pub async fn run(mut self, mut inputs: Inputs<'_>) -> Result<Infallible, ProposeError> {
        self.index.set_time(now());
        let mut fed = self.feeds.open(&self.leadership.raft().state().borrow());
        let mut monitor = self.mitigations.start(&inputs.flows);
        self.mitigations.watch(&self.index, &self.fleet_plan.snapshot);
        self.take_desired(inputs.desired, &fed);
        let mut hosts = HostResolver::default();
        hosts.follow(self.index.host_names());
        let mut plan_at = self.synced.then(Instant::now);
        self.publish_status();
        let (mut is_news, mut desired_not_before) = (false, Instant::now());
        loop {
            self.watchdog.beat();
            let (mut joins, mut shown) = (false, false);
            let changed = tokio::select! {
                // Agent events come last, because there are always more. Edits pause after each turn, so they starve no branch.
                biased;
                Ok(()) = changed_after(inputs.desired, desired_not_before) => {
                    let begun = Instant::now();
                    let changed = self.take_desired(inputs.desired, &fed);
                    hosts.follow(self.index.host_names());
                    desired_not_before = Instant::now() + begun.elapsed().max(PLAN_DEBOUNCE * u32::from(changed));
                    changed
                }
                Ok(()) = fed.changed() => {
                    let known = fed.borrow_and_update().clone();
                    self.feeds.persist(&self.leadership, &known).await?;
                    self.index.set_feeds(self.feeds.states(&self.index, &known))
                }
                Some((name, lookup)) = hosts.lookups.recv(), if self.synced => self.index.set_host(&name, &lookup, now()),
                () = sleep_until(instant_of(self.index.next_expiry())), if self.index.next_expiry().is_some() => {
                    self.index.set_time(now())
                }
                () = sleep_until(instant_of(self.drain_deadline)), if self.drain_deadline.is_some() => {
                    // A deadline that stayed set would be ready again at once, and starve the plan below.
                    self.drain_deadline = None;
                    true
                }
                Some(nodes) = inputs.known_nodes.recv() => {
                    self.known_nodes.set_listed(!nodes.is_empty());
                    self.await_known_nodes(&nodes)
                }
                Some(()) = inputs.confirm_deletion.recv(), if self.synced => {
                    deletions::logged(&mut self.index, Index::confirm_mass_deletion)
                }
                Some(reply) = inputs.confirm_losses.recv(), if self.synced || self.exclusivity.is_none() => {
                    self.accept_losses().await?;
                    // The caller may have disconnected.
                    _ = reply.send(());
                    true
                }
                // Until the source is read, nothing is committed, so a finding would be reported without a plan.
                Some(event) = monitor.recv(), if self.synced => {
                    self.mitigations.on_event(event, &self.index, &self.fleet_status.borrow())
                }
                Some(decision) = inputs.decisions.recv(), if self.synced => self.mitigations.decide(decision),
                Ok(()) = inputs.checkpoint_risk.changed() => {
                    self.checkpoint_risk = inputs.checkpoint_risk.borrow().clone();
                    false
                }
                Some(question) = inputs.diagnose_requests.recv() => {
                    self.diagnose(question);
                    false
                }
                () = sleep_until(plan_at.unwrap_or_else(Instant::now)), if plan_at.is_some() => {
                    plan_at = None;
                    let begun = Instant::now();
                    let is_due_again = self.plan().await?;
                    desired_not_before = Instant::now() + begun.elapsed() / EDIT_PAUSE_DIVISOR;
                    shown = self.published_at >= begun;
                    is_due_again
                }
                // The status waits for a pending plan, because the committed plans do not match the index.
                () = sleep_until(self.next_publish(is_news)), if plan_at.is_none() => {
                    shown = true;
                    self.publish_status()
                }
                Some(heard) = inputs.agents.recv() => {
                    joins = is_join(&heard);
                    self.on_agent_event(heard)
                }
            };
            // An event that changes no plan may still change the status, such as a rejection or a feed's fetch time.
            is_news = !shown;
            // The committed plans stay unchanged until the source has been read.
            if changed && self.synced {
                let gathered = Instant::now() + PLAN_DEBOUNCE;
                let due = if joins { gathered.max(self.join_not_before) } else { gathered };
                plan_at = Some(plan_at.map_or(due, |at| at.min(due)));
            }
        }
    }

    fn take_desired(
        &mut self,
        desired: &mut watch::Receiver<Arc<Desired>>,
        fed: &watch::Receiver<Arc<FeedStates>>,
    ) -> bool {
        let desired = desired.borrow_and_update().clone();
        self.source = desired.clone();
        // An incomplete or stale list must not replace the committed state.
        if !desired.synced || self.index.is_stale(&desired) {
            return false;
        }
        let is_first = !std::mem::replace(&mut self.synced, true);
        self.existing = desired.nodes.as_ref().map(|nodes| nodes.keys().cloned().collect());
        let forgot = self.forget_deleted_nodes();
        let before = versions(&self.index);
        let decided = self.mitigations.apply_approvals(&desired.approvals);
        let expired = self.index.set_time(now());
        let changed =
            deletions::logged(&mut self.index, |index| index.update(desired)) || forgot || decided || expired;
        if is_first {
            self.note_all_overdue();
        }
        self.changes.begin(&before, &self.index);
        self.feeds.want(&self.index);
        self.index.set_feeds(self.feeds.states(&self.index, &fed.borrow())) || changed || is_first
    }

    /// Plans and commits. Returns true if another plan is due at once.
    async fn plan(&mut self) -> Result<bool, ProposeError> {
        let begun = Instant::now();
        let committed = self.leadership.raft().state().borrow().clone();
        self.index.set_time(now());
        self.index.set_held_backends(planner::held_backends(&committed));
        self.complete_past_deletions();
        self.index.begin_rollouts(monotonic_ms());
        self.keep_filters_of_lost_store(&committed);
        let mitigations = self.mitigations.prepare(&mut self.index);
        let mut snapshot = self.snapshot();
        self.rejected_edits.add_to(&mut snapshot, &self.registry);
        self.mitigations.watch(&self.index, &snapshot);
        let compiling = self.changes.step("compile");
        self.pod_losses.update(
            &local_services(&self.fleet_plan.snapshot),
            &local_services(&snapshot),
            monotonic_ms(),
        );
        self.backends = self.backend_states(&snapshot);
        self.fleet_plan = planner::plan(snapshot, &committed, &self.backends);
        drop(compiling);
        let committing = self.changes.step("commit");
        for blobs in self.fleet_plan.shards(&committed) {
            self.leadership.propose(Command::PutBlobs { blobs }).await?;
        }
        let (classes, sets) = self.fleet_plan.fleet(&committed);
        self.index.set_active(self.fleet_plan.active_balancers(), self.fleet_plan.active_filters());
        self.index.set_kept_filters(self.fleet_plan.kept_filters.values());
        let mut blobs = revisions::new(&self.index, &committed, now());
        // The index is committed with the plans, so that a restart finds both at the same version.
        blobs.extend([index_store::entry(self.index.state()), self.fleet_plan.schemas.entry()]);
        if !self.fleet_plan.successors.is_empty() || committed.blobs.contains_key(Successors::KEY) {
            blobs.extend([self.fleet_plan.successors.entry()]);
        }
        if !self.fleet_plan.drains.is_empty() || committed.blobs.contains_key(AllDrains::KEY) {
            blobs.extend([self.fleet_plan.drains.entry(), DrainsEndByStrays.entry()]);
        }
        if !self.turns.granted.0.is_empty() || committed.blobs.contains_key(Turns::KEY) {
            blobs.extend([self.turns.granted.entry()]);
        }
        blobs.extend(mitigations);
        blobs.extend(self.changes.blob(&self.fleet_plan, &committed));
        let command = Command::PutFleet {
            classes,
            sets,
            node_class: self.fleet_plan.node_class.clone(),
            rings: Bytes::from(encode(&self.fleet_plan.rings)),
            blobs,
        };
        let applied = self.leadership.propose(command).await?;
        drop(committing);
        self.has_planned = true;
        self.drain_deadline = self.fleet_plan.next_drain_deadline();
        self.changes.committed(applied.epoch);
        self.mitigations.committed(&self.leadership, &self.index).await?;
        let outdated = revisions::outdated(&self.index, &self.leadership.raft().state().borrow());
        for key in outdated {
            self.leadership.propose(Command::RemoveBlob { key }).await?;
        }
        self.compare_with_lost_plans();
        self.take_over().await?;
        self.join_not_before = Instant::now()
            + (begun.elapsed() * JOIN_BACKOFF_FACTOR).max(JOIN_DELAY_PER_NODE * self.sessions.open());
        // Lint runs after the commit, so that nodes do not wait for it.
        let warnings = self.lints.of(&self.index, &self.fleet_plan.snapshot);
        self.expected = ExpectedState::of(&self.fleet_plan, warnings);
        self.addresses = Arc::new(AddressFacts::of(&self.index, &self.fleet_plan.snapshot));
        tracing::info!(epoch = %applied.epoch, classes = self.fleet_plan.classes.len(), "plans committed");
        let can_wait =
            self.index.state().entries.len() > MANY_OBJECTS && Instant::now() < self.next_publish(true);
        Ok((!can_wait && self.publish_status()) || self.fleet_plan.has_released_backends())
    }

    /// Returns the next snapshot, in which deselected nodes hand their load balancers over.
    fn snapshot(&mut self) -> Snapshot {
        self.index.set_handovers(self.handovers.by_node());
        let snapshot = self.index.snapshot();
        // Until the first plan, the previous snapshot lacks the nodes' labels.
        if !self.has_planned || !self.handovers.begin(&self.fleet_plan.snapshot, &snapshot, monotonic_ms()) {
            return snapshot;
        }
        self.index.set_handovers(self.handovers.by_node());
        self.index.snapshot()
    }

    /// Answers from the last published status, because no node has a result for an unplanned change.
    fn diagnose(&self, question: DiagnoseRequest) {
        let answer = self.sources().diagnose(&self.fleet_status.borrow(), &question.key, &question.node);
        // The caller may have disconnected.
        _ = question.reply.send(answer);
    }

    fn sources(&self) -> StatusSources<'_> {
        let Reconciler { index, fleet_plan, expected, registry, pod_losses, ahead, .. } = self;
        let protection = self.mitigations.state();
        StatusSources { index, fleet_plan, expected, registry, pod_losses, ahead, protection }
    }

    fn next_publish(&self, is_news: bool) -> Instant {
        let soonest = self.published_at + MIN_STATUS_INTERVAL.max(self.publish_took * STATUS_BACKOFF_FACTOR);
        let turn = self.next_deadline.map(|at| soonest.max(Instant::now() + left(at, monotonic_ms())));
        turn.into_iter()
            .chain(is_news.then_some(soonest))
            .fold(self.published_at + MAX_STATUS_INTERVAL, Instant::min)
    }

    /// Publishes the fleet status and advances the rollouts and the turns. Returns true if a new plan is due.
    fn publish_status(&mut self) -> bool {
        let (begun, at) = (Instant::now(), Timestamps::now());
        let now = at.monotonic;
        let lapses = self.leadership.lapses();
        if lapses > self.lapses {
            self.registry.extend_deadlines((lapses - self.lapses).as_millis() as i64, now);
            self.lapses = lapses;
        }
        let epoch = self.leadership.raft().state().borrow().epoch;
        let have_turns_changed = self.turns.advance(&self.registry);
        self.registry.turn_holders = self.turns.granted.0.keys().cloned().collect();
        let seen = self.expected.rollouts.observations(&self.registry, now);
        let mut shown = fleet_status::build(&self.sources(), &seen, epoch, at);
        shown.addresses = self.addresses.clone();
        shown.checkpoint_risk = self.checkpoint_risk.clone();
        shown.source = self.source.clone();
        self.machine_warnings.add_to(&mut shown);
        shown.settled &= self.known_nodes.is_listed();
        // Until the first plan, the snapshot lacks the nodes' labels.
        shown.all_known = self.has_planned && self.known_nodes.all_known(now);
        shown.changes = self.changes.settled(&shown.objects);
        // Confirmations and deadlines change the backends too.
        let have_backends_changed = self.has_planned && shown.backends != self.backends;
        let working = shown.working(&self.index);
        self.fleet_status.send_replace(Arc::new(shown));
        let mut moved = false;
        if self.has_planned {
            moved = self.index.observe_rollouts(&seen, now)
                | self.handovers.advance(&self.registry, &self.fleet_plan, now);
            moved |= deletions::complete_renames(&mut self.index, working);
            cut_off(&seen).into_iter().for_each(|(node, by)| self.registry.cut_off(node, by));
        }
        let wave = self.index.next_wave(now);
        let all_back = Some(self.known_nodes.deadline()).filter(|at| *at > now);
        let overdue = self.index.missing_agents().map(|(_, node)| now + (node.since + JOINING_MS - at.wall));
        let overdue = overdue.filter(|at| *at > now).min();
        self.next_deadline = self
            .registry
            .next_deadline(now)
            .into_iter()
            .chain([wave, all_back, overdue, self.handovers.next_end()].into_iter().flatten())
            .chain(self.pod_losses.next_expiry(now))
            .chain(self.takeover_deadline(now))
            .min();
        self.published_at = Instant::now();
        self.publish_took = self.published_at - begun;
        moved || have_backends_changed || have_turns_changed || self.is_takeover_due(now)
    }
}

async fn changed_after<T>(
    receiver: &mut watch::Receiver<T>,
    at: Instant,
) -> Result<(), watch::error::RecvError> {
    if Instant::now() < at {
        sleep_until(at).await;
    }
    receiver.changed().await
}

/// Returns the time that remains until `at`.
fn left(at: i64, now: i64) -> Duration {
    Duration::from_millis((at - now).max(0).unsigned_abs())
}

/// Converts a time in Unix milliseconds. `None` and past times become the present.
fn instant_of(at: Option<i64>) -> Instant {
    Instant::now() + at.map_or(Duration::ZERO, |at| left(at, now()))
}
