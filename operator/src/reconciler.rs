//! The leader's reconcile loop, a single task that owns the index and the node registry and decides when to plan.
//!
//! # Expected flow
//! A change in the desired state, an agent's `Hello` or a change in backend health leads to a new snapshot. The snapshot is
//! compiled into plans, which are committed to raft. The distribution server watches the committed state independently and serves
//! the plans. Apply results and other reports update only the fleet status, unless they advance or roll back a rollout.
//!
//! This module orders the steps. Each submodule owns the state that only it needs.

mod agent_events;
mod agent_sessions;
mod agents;
mod deletions;
pub mod feeds;
mod handovers;
pub(crate) mod known_nodes;
pub mod lint_cache;
pub mod mitigations;
mod plan_facts;
mod plans;
mod rejected_edits;
mod schedule;
mod status_board;
mod takeover;
#[cfg(test)]
mod tests;
mod trusted_networks;
mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use sluice_address_set::AddressSet;
use sluice_checkpoint::Risk;
use sluice_distribute::Flows;
use sluice_distribute::replicas::RelayedEvent;
use sluice_feed::FeedStates;
use sluice_index::rollout::NodeObservation;
use sluice_index::{Desired, Index, IndexState, Monotonic};
use sluice_plan::Epoch;
use sluice_raft::{Blob, Bytes, Command, Leadership, ProposeError, State};
use sluice_status::JOINING_MS;
use sluice_telemetry::Watchdog;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use crate::address_owners::AddressOwners;
use crate::change_trace::{ChangeTracker, versions};
use crate::clock::{Timestamps, monotonic_now, now};
use crate::fleet_status::diagnose::DiagnoseRequest;
use crate::fleet_status::{self, FleetStatus, StatusSources};
use crate::hosts::HostResolver;
use crate::planner::Recovery;
use crate::stored;
use crate::stored::index_edits::IndexWriter;
use crate::takeover::{Confirmation, Exclusivity, GivenUp, UnloadedPolicies};
use crate::{planner, revisions};
use agents::Agents;
use feeds::FeedManager;
use mitigations::{Decision, Mitigations};
use plan_facts::PlanFacts;
use plans::Plans;
use schedule::{Schedule, sleep_until_wall_time};
use status_board::StatusBoard;
use takeover::Takeover;

/// With more objects than this, the status keeps its usual interval instead of following each plan at once.
const MANY_OBJECTS: usize = 500;

pub struct Reconciler {
    leadership: Leadership,
    index: Index,
    index_writer: IndexWriter,
    /// The index has the source's state. Until then, the committed plans stay unchanged.
    is_synced: bool,
    agents: Agents,
    takeover: Takeover,
    unloaded: UnloadedPolicies,
    feeds: FeedManager,
    mitigations: Mitigations,
    plans: Plans,
    plan_facts: PlanFacts,
    owners: AddressOwners,
    status: StatusBoard,
    schedule: Schedule,
    changes: ChangeTracker,
    watchdog: Watchdog,
}

/// The reconciler's input channels.
pub struct Inputs<'a> {
    pub desired: &'a mut watch::Receiver<Arc<Desired>>,
    /// Delivers the names of the nodes that already have a status, once.
    pub known_nodes: mpsc::Receiver<BTreeSet<String>>,
    pub agents: mpsc::Receiver<RelayedEvent>,
    /// Users' confirmations of a mass deletion.
    pub confirm_deletion: &'a mut mpsc::Receiver<()>,
    pub confirm_losses: &'a mut mpsc::Receiver<Confirmation>,
    pub diagnose_requests: &'a mut mpsc::Receiver<DiagnoseRequest>,
    pub decisions: &'a mut mpsc::Receiver<Decision>,
    pub checkpoint_risk: watch::Receiver<Option<Risk>>,
    pub flows: Flows,
}

impl Reconciler {
    /// Starts from the committed state, whose index is `state`. `leaderless_for` is the time for which the cluster had no leader.
    pub fn new(
        leadership: Leadership,
        state: IndexState,
        leaderless_for: Option<Duration>,
        fleet_status: watch::Sender<Arc<FleetStatus>>,
        watchdog: Watchdog,
        changes: ChangeTracker,
        exclusivity: Option<Exclusivity>,
    ) -> Reconciler {
        let committed = leadership.raft().state().borrow().clone();
        let registry = agents::restore_registry(&state, &committed, leaderless_for);
        let mut index = Index::restore(state).with_contents(feeds::contents(&committed));
        index.set_held_backends(planner::held_backends(&committed));
        let mitigations = Mitigations::restore(&committed, &mut index, now());
        let mut agents = Agents::new(registry, &index, &committed, leaderless_for);
        let unloaded: UnloadedPolicies = Arc::unwrap_or_clone(committed.blob().unwrap_or_default());
        agents.show_unloaded(&unloaded);
        let takeover = Takeover::new(exclusivity, &committed, &index, &mut agents);
        let plans = Plans::restore(&index, &committed);
        let plan_facts = PlanFacts::new(&index, plans.current());
        Reconciler {
            leadership,
            index,
            index_writer: IndexWriter::default(),
            is_synced: false,
            agents,
            takeover,
            unloaded,
            feeds: FeedManager::default(),
            mitigations,
            plans,
            plan_facts,
            owners: AddressOwners::restore(&committed),
            status: StatusBoard::new(fleet_status),
            schedule: Schedule::new(),
            changes,
            watchdog,
        }
    }

    /// Runs until it is dropped.
    ///
    /// # Errors
    /// The store failed, or this replica is no longer the leader.
    pub async fn run(mut self, mut inputs: Inputs<'_>) -> Result<!, ProposeError> {
        self.index.set_time(now());
        let mut feed_states = self.feeds.open(&self.leadership.raft().state().borrow());
        let mut monitor = self.mitigations.start(&inputs.flows);
        self.mitigations.watch(&self.index, &self.plans.current().snapshot);
        self.take_desired(inputs.desired, &feed_states);
        let mut hosts = HostResolver::default();
        hosts.follow(self.index.host_names());
        if self.is_synced {
            self.schedule.plan_now();
        }
        self.publish_status();

        let mut has_news = false;
        loop {
            self.watchdog.beat();
            let mut is_join = false;
            let mut has_published = false;
            let needs_plan = tokio::select! {
                // Agent events come last, because there are always more. Edits pause after each turn, so they starve no branch.
                biased;
                Ok(()) = self.schedule.next_edit(inputs.desired) => {
                    let begun = Instant::now();
                    let has_changed = self.take_desired(inputs.desired, &feed_states);
                    hosts.follow(self.index.host_names());
                    self.schedule.pause_edits_after_edit(begun.elapsed(), has_changed);
                    has_changed
                }
                Ok(()) = feed_states.changed() => {
                    let polled = feed_states.borrow_and_update().clone();
                    self.feeds.persist(&self.leadership, &polled).await?;
                    self.index.set_feeds(self.feeds.states(&self.index, &polled))
                }
                Some((name, lookup)) = hosts.lookups.recv(), if self.is_synced => {
                    self.index.set_host(&name, &lookup, now())
                }
                () = sleep_until_wall_time(self.index.next_expiry()) => self.index.set_time(now()),
                () = sleep_until_wall_time(self.plans.drain_deadline()) => {
                    // A deadline that stayed set would be ready again at once, and starve the plan below.
                    self.plans.clear_drain_deadline();
                    true
                }
                () = sleep_until_wall_time(self.takeover.next_expiry()) => {
                    self.takeover.clear_expiry();
                    true
                }
                Some(nodes) = inputs.known_nodes.recv() => {
                    self.agents.set_listed(!nodes.is_empty());
                    self.await_known_nodes(&nodes)
                }
                Some(()) = inputs.confirm_deletion.recv(), if self.is_synced => {
                    deletions::logged(&mut self.index, Index::confirm_mass_deletion)
                }
                Some(Confirmation { given_up, reply }) = inputs.confirm_losses.recv(), if self.is_synced || !self.takeover.is_automatic() => {
                    match given_up {
                        GivenUp::Everything => self.accept_losses().await?,
                        GivenUp::Blocks(addresses) => self.unblock_kept(&addresses).await?,
                    }
                    // The caller may have disconnected.
                    _ = reply.send(());
                    true
                }
                // Until the source is read, nothing is committed, so a finding would be reported without a plan.
                Some(event) = monitor.recv(), if self.is_synced => {
                    self.mitigations.on_event(event, &self.index, &self.status.current())
                }
                Some(decision) = inputs.decisions.recv(), if self.is_synced => self.mitigations.decide(decision),
                Some(outcome) = self.owners.next_outcome() => self.owners.record(outcome),
                Ok(()) = inputs.checkpoint_risk.changed() => {
                    self.status.set_checkpoint_risk(inputs.checkpoint_risk.borrow().clone());
                    false
                }
                Some(question) = inputs.diagnose_requests.recv() => {
                    self.diagnose(question);
                    false
                }
                () = self.schedule.plan_is_due() => {
                    self.schedule.clear_plan();
                    let begun = Instant::now();
                    let is_due_again = self.plan().await?;
                    self.schedule.pause_edits_after_plan(begun.elapsed());
                    has_published = self.status.was_published_since(begun);
                    is_due_again
                }
                // The status waits for a pending plan, because the committed plans do not match the index.
                () = sleep_until(self.status.next_rebuild(has_news)), if !self.schedule.has_pending_plan() => {
                    has_published = true;
                    self.publish_status()
                }
                Some(event) = inputs.agents.recv() => {
                    is_join = agent_events::is_join(&event);
                    self.on_agent_event(event)
                }
            };

            // An event that changes no plan may still change the status, such as a rejection or a feed's fetch time.
            has_news = !has_published;
            if needs_plan && self.is_synced {
                self.schedule.request_plan(is_join);
            }
        }
    }

    /// Updates the index from the source. Returns true if the plans must change.
    fn take_desired(
        &mut self,
        desired: &mut watch::Receiver<Arc<Desired>>,
        feed_states: &watch::Receiver<Arc<FeedStates>>,
    ) -> bool {
        let desired = desired.borrow_and_update().clone();
        self.status.set_source(desired.clone());
        // An incomplete or stale list must not replace the committed state.
        if !desired.synced || self.index.is_stale(&desired) {
            return false;
        }
        let is_first = !self.is_synced;
        self.is_synced = true;

        self.agents.set_cluster_nodes(&desired);
        let mut has_changed = self.forget_deleted_nodes();
        let versions_before = versions(&self.index);
        has_changed |= self.mitigations.apply_approvals(&desired.approvals);
        has_changed |= self.index.set_time(now());
        has_changed |= deletions::logged(&mut self.index, |index| index.update(desired));
        if is_first {
            self.agents.note_all_overdue(&self.index);
        }
        self.changes.begin(&versions_before, &self.index);

        self.feeds.want(&self.index);
        has_changed |= self.index.set_feeds(self.feeds.states(&self.index, &feed_states.borrow()));
        has_changed || is_first
    }

    /// Plans and commits. Returns true if another plan is due at once.
    async fn plan(&mut self) -> Result<bool, ProposeError> {
        let begun = Instant::now();
        let committed = self.leadership.raft().state().borrow().clone();
        self.prepare_index(&committed);
        let mitigation_blobs = self.mitigations.prepare(&mut self.index);
        self.compile(&committed);
        let epoch = self.commit(&committed, mitigation_blobs).await?;

        self.plans.mark_committed();
        self.owners.call_webhooks(&self.plans.current().snapshot, self.index.desired(), epoch);
        self.changes.committed(epoch);
        self.mitigations.committed(&self.leadership, &self.index).await?;
        self.remove_outdated_revisions().await?;
        self.take_over().await?;
        self.schedule.pause_joins_after_plan(begun.elapsed(), self.agents.session_count());

        // Lint runs after the commit, so that nodes do not wait for it.
        self.plan_facts.update(&self.index, self.plans.current());
        tracing::info!(%epoch, classes = self.plans.current().classes.len(), "plans committed");

        let has_many_objects = self.index.state().entries.len() > MANY_OBJECTS;
        let has_news = true;
        let can_status_wait = has_many_objects && Instant::now() < self.status.next_rebuild(has_news);
        let is_due_again = if can_status_wait { false } else { self.publish_status() };
        Ok(is_due_again || self.plans.current().has_released_backends())
    }

    fn prepare_index(&mut self, committed: &State) {
        self.index.set_time(now());
        self.index.set_held_backends(planner::held_backends(committed));
        self.index.set_has_kept_objects(self.takeover.keeps_objects());
        self.takeover.complete_past_deletions(&mut self.index, &self.agents);
        self.index.begin_rollouts(monotonic_now());
        self.takeover.keep_filters_of_lost_store(&mut self.index, &self.agents, committed);
    }

    fn compile(&mut self, committed: &State) {
        let mut snapshot = self.plans.next_snapshot(&mut self.index, self.agents.registry());
        self.mitigations.watch(&self.index, &snapshot);
        self.unloaded.settle(&snapshot);
        self.agents.show_unloaded(&self.unloaded);
        let _spans = self.changes.step("compile");
        let is_paused = self.mitigations.state().is_paused;
        let kept = self.takeover.kept_classes(&self.index, &mut snapshot, &mut self.agents, is_paused);
        let recovery =
            if self.takeover.is_automatic() { Recovery::Automatic(&kept) } else { Recovery::Manual };
        self.plans.compile(snapshot, committed, self.agents.registry(), recovery);
        self.takeover.forget_returned(&self.index, self.plans.current());
    }

    /// Commits the new shards of sets, and then the plans with all state that belongs to them. Returns the new epoch.
    async fn commit(
        &mut self,
        committed: &State,
        mitigation_blobs: Vec<(String, Bytes)>,
    ) -> Result<Epoch, ProposeError> {
        let _spans = self.changes.step("commit");
        let fleet_plan = self.plans.current();
        let mut shard_batches = fleet_plan.shards(committed);
        // The last batch is committed with the plans, which saves a round of writes.
        let last_shards = shard_batches.pop().unwrap_or_default();
        for blobs in shard_batches {
            self.leadership.propose(Command::PutBlobs { blobs }).await?;
        }
        self.index.set_kept_filters(fleet_plan.kept_filters.values());
        self.index.set_active(fleet_plan.active_balancers(), fleet_plan.active_filters());

        let mut blobs = revisions::new(&self.index, committed, now());
        blobs.extend(last_shards);
        // The index is committed with the plans, so that a restart finds both at the same version.
        blobs.extend(self.index_writer.entries(self.index.state(), committed));
        blobs.extend(stored::surroundings::entry(self.index.state(), committed));
        blobs.extend(self.agents.turns_entry(committed));
        blobs.extend(trusted_networks::entry(&self.index, &fleet_plan.snapshot.fleet, committed));
        if self.unloaded != *committed.blob::<UnloadedPolicies>().unwrap_or_default() {
            blobs.extend([self.unloaded.entry()]);
        }
        blobs.extend(self.takeover.kept_entry(committed));
        blobs.extend(self.owners.entry(committed));
        blobs.extend(mitigation_blobs);
        blobs.extend(self.changes.blob(fleet_plan, committed));
        let applied = self.leadership.propose(self.plans.to_command(committed, blobs)).await?;
        Ok(applied.epoch)
    }

    async fn remove_outdated_revisions(&self) -> Result<(), ProposeError> {
        let outdated = revisions::outdated(&self.index, &self.leadership.raft().state().borrow());
        for key in outdated {
            self.leadership.propose(Command::RemoveBlob { key }).await?;
        }
        Ok(())
    }

    /// Admits the nodes of a lost store that lose nothing under the plans that were just committed.
    async fn take_over(&mut self) -> Result<(), ProposeError> {
        let raft = self.leadership.raft();
        self.takeover.compare_with_lost_plans(raft, &self.index, self.plans.current(), &mut self.agents);
        if self.takeover.is_due(raft, &self.index, &self.agents, monotonic_now()) {
            self.takeover.admit_waiting_nodes(&self.leadership).await?;
        }
        Ok(())
    }

    /// Prepares for `recover`, after which every node gets the committed plan, whatever it loses.
    async fn accept_losses(&mut self) -> Result<(), ProposeError> {
        self.unloaded.give_up();
        let had_kept_objects = self.takeover.give_up();
        if self.takeover.is_automatic() {
            let skips_waves = self.takeover.must_recovery_skip_waves(&self.agents);
            if skips_waves {
                takeover::skip_waves(&mut self.index, &self.agents);
            }
            if skips_waves || had_kept_objects {
                self.plan().await?;
            }
        }
        takeover::clear_lineage(&self.leadership).await
    }

    async fn unblock_kept(&mut self, addresses: &AddressSet) -> Result<(), ProposeError> {
        self.takeover.unblock(addresses);
        self.plan().await?;
        Ok(())
    }

    /// Answers from the last published status, because no node has a result for an unplanned change.
    fn diagnose(&self, question: DiagnoseRequest) {
        let answer = self.sources().diagnose(&self.status.current(), &question.key, &question.node);
        // The caller may have disconnected.
        _ = question.reply.send(answer);
    }

    fn sources(&self) -> StatusSources<'_> {
        StatusSources {
            index: &self.index,
            fleet_plan: self.plans.current(),
            expected: self.plan_facts.expected(),
            registry: self.agents.registry(),
            pod_losses: self.plans.pod_losses(),
            owners: &self.owners,
            ahead: self.takeover.ahead(),
            kept: self.takeover.kept(),
            unloaded: &self.unloaded,
            protection: self.mitigations.state(),
        }
    }

    /// Publishes the fleet status and advances the rollouts and the turns. Returns true if a new plan is due.
    fn publish_status(&mut self) -> bool {
        let begun = Instant::now();
        let at = Timestamps::now();
        let now = at.monotonic;
        self.agents.extend_deadlines(self.leadership.lapses(), now);
        let epoch = self.leadership.raft().state().borrow().epoch;
        let mut needs_plan = self.agents.advance_turns();
        if self.plans.has_planned() {
            let snapshot = &self.plans.current().snapshot;
            needs_plan |= self.owners.update(snapshot, self.index.desired(), self.agents.registry(), now);
        }

        let observations = self.plan_facts.expected().rollouts.observations(self.agents.registry(), now);
        let mut status = self.build_status(&observations, epoch, at);
        status.changes = self.changes.settled(&status.objects);
        // Confirmations and deadlines change the backends too.
        needs_plan |= self.plans.has_planned() && status.backends != *self.plans.backends();
        let working = status.working(&self.index);
        self.status.publish(status);

        if self.plans.has_planned() {
            needs_plan |= self.index.observe_rollouts(&observations, now);
            needs_plan |= self.plans.advance_handovers(self.agents.registry(), now);
            needs_plan |= deletions::complete_renames(&mut self.index, working);
            self.agents.record_cut_off_nodes(&observations);
        }

        self.status.schedule_rebuild(begun, self.next_status_deadline(at));
        needs_plan || self.takeover.is_due(self.leadership.raft(), &self.index, &self.agents, now)
    }

    fn build_status(
        &self,
        observations: &BTreeMap<String, Vec<NodeObservation>>,
        epoch: Epoch,
        at: Timestamps,
    ) -> FleetStatus {
        let mut status = fleet_status::build(&self.sources(), observations, epoch, at);
        status.addresses = self.plan_facts.addresses().clone();
        status.settled &= self.agents.are_listed();
        // Until the first plan, the snapshot lacks the nodes' labels.
        status.all_known = self.plans.has_planned() && self.agents.are_all_known(at.monotonic);
        status
    }

    /// Returns the monotonic time at which the fleet status next changes without an event.
    fn next_status_deadline(&self, at: Timestamps) -> Option<Monotonic> {
        let now = at.monotonic;
        // `since` is a wall-clock time, so the remaining wait is added to the monotonic time.
        let joining_ends =
            self.index.missing_agents().map(|(_, node)| now + (node.since + JOINING_MS - at.wall));
        let deadlines = [
            self.index.next_wave(now),
            joining_ends.filter(|end| *end > now).min(),
            self.agents.next_deadline(now),
            self.plans.next_deadline(now),
            self.owners.next_deadline(now),
            self.takeover.next_check(self.leadership.raft(), now),
        ];
        deadlines.into_iter().flatten().min()
    }
}
