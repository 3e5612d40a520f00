//! Tracks the agents: which ones the leader expects, which are connected, and what they have reported.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use sluice_index::rollout::NodeObservation;
use sluice_index::{Desired, Index, IndexState, Monotonic};
use sluice_proto::v1::{Hello, PlanSummary, Report, Verdicts};
use sluice_raft::{Bytes, State};
use sluice_status::{JOINING_MS, NodeRegistry};

use super::agent_sessions::{AgentSessions, SessionId};
use super::known_nodes::KnownNodes;
use super::turns::TurnQueue;
use crate::clock::{self, monotonic_now};
use crate::fleet_status::backend_health;
use crate::fleet_status::rollout_progress::cut_off;
use crate::planner::FleetPlan;
use crate::takeover::{KeptByNode, UnloadedPolicies};

pub struct Agents {
    registry: NodeRegistry,
    sessions: AgentSessions,
    turns: TurnQueue,
    /// Tracks whether all nodes that had an agent are known, including those that this store lacks.
    known_nodes: KnownNodes,
    /// `None` in directory mode, where every enrolled agent is a node.
    cluster_nodes: Option<BTreeSet<String>>,
    /// The time for which the cluster had no leader before this one, if known.
    leaderless_for: Option<Duration>,
    /// The total time without a valid lease by which the registry's deadlines were already extended.
    credited_lapses: Duration,
}

/// Returns a registry that waits for the stored nodes, and has their last votes on the backends.
pub fn restore_registry(
    stored: &IndexState,
    committed: &State,
    leaderless_for: Option<Duration>,
) -> NodeRegistry {
    let mut registry = NodeRegistry::default();
    for name in stored.nodes.keys() {
        registry.await_reconnect(name, leaderless_for, monotonic_now());
    }
    backend_health::restore(&mut registry, committed);
    registry
}

/// The nodes that the leader expects.
impl Agents {
    pub fn new(
        registry: NodeRegistry,
        index: &Index,
        committed: &State,
        leaderless_for: Option<Duration>,
    ) -> Agents {
        Agents {
            registry,
            sessions: AgentSessions::default(),
            turns: TurnQueue::new(Arc::unwrap_or_clone(committed.blob().unwrap_or_default())),
            known_nodes: KnownNodes::new(!index.state().nodes.is_empty(), monotonic_now()),
            cluster_nodes: None,
            leaderless_for,
            credited_lapses: Duration::ZERO,
        }
    }

    pub fn registry(&self) -> &NodeRegistry {
        &self.registry
    }

    pub fn set_cluster_nodes(&mut self, desired: &Desired) {
        self.cluster_nodes = desired.nodes.as_ref().map(|nodes| nodes.keys().cloned().collect());
    }

    pub fn is_in_cluster(&self, name: &str) -> bool {
        self.cluster_nodes.as_ref().is_none_or(|nodes| nodes.contains(name))
    }

    /// Whether the node was deleted from the cluster and its agent is disconnected.
    pub fn is_gone(&self, name: &str) -> bool {
        !self.is_in_cluster(name) && !self.registry.nodes().get(name).is_some_and(|node| node.connected)
    }

    pub fn forget(&mut self, name: &str) {
        self.registry.forget(name);
    }

    pub fn await_reconnect(&mut self, name: &str) {
        self.registry.await_reconnect(name, self.leaderless_for, monotonic_now());
    }

    /// Records that the existing statuses were listed, and whether they include any node.
    pub fn set_listed(&mut self, has_nodes: bool) {
        self.known_nodes.set_listed(has_nodes);
    }

    pub fn are_listed(&self) -> bool {
        self.known_nodes.is_listed()
    }

    pub fn are_all_known(&self, now: Monotonic) -> bool {
        self.known_nodes.all_known(now)
    }

    /// Whether the store had any node when this leader started.
    pub fn has_stored_nodes(&self) -> bool {
        self.known_nodes.is_stored()
    }

    /// Call it once the cluster's nodes are known, to cover the agents that connected earlier.
    pub fn note_all_overdue(&mut self, index: &Index) {
        let names: Vec<String> = self.registry.nodes().keys().cloned().collect();
        for name in &names {
            self.note_overdue(name, index);
        }
    }

    /// Ends the joining period of a node that has been in the cluster long enough to have an agent.
    fn note_overdue(&mut self, name: &str, index: &Index) {
        if index.due_since(name).is_some_and(|since| since + JOINING_MS <= clock::now()) {
            self.registry.overdue(name);
        }
    }

    /// Gives the nodes back the time in which the leader had no valid lease. `lapses` is the total since the election.
    pub fn extend_deadlines(&mut self, lapses: Duration, now: Monotonic) {
        if lapses > self.credited_lapses {
            self.registry.extend_deadlines((lapses - self.credited_lapses).as_millis() as i64, now);
            self.credited_lapses = lapses;
        }
    }

    /// Returns the monotonic time at which the leader next stops waiting for a node.
    pub fn next_deadline(&self, now: Monotonic) -> Option<Monotonic> {
        let for_unknown_nodes = Some(self.known_nodes.deadline()).filter(|deadline| *deadline > now);
        self.registry.next_deadline(now).into_iter().chain(for_unknown_nodes).min()
    }
}

/// The agents' streams.
impl Agents {
    /// Records a new stream, and returns true. Ignores it and returns false if the node has a newer one.
    pub fn connect(
        &mut self,
        name: &str,
        session: SessionId,
        hello: &Hello,
        own_cluster_id: &str,
        index: &Index,
    ) -> bool {
        let now = monotonic_now();
        if !self.sessions.opened(name, session, hello) {
            return false;
        }
        if !hello.cluster_id.is_empty() && hello.cluster_id != own_cluster_id {
            self.known_nodes.saw_foreign_node();
        }
        self.registry.connected(name, hello, now);
        self.note_overdue(name, index);
        true
    }

    pub fn disconnect(&mut self, name: &str, session: SessionId, now: Monotonic) {
        // A restarted agent may be back before its old stream is seen to end.
        if self.sessions.closed(name, session) {
            self.registry.disconnected(name, now);
        }
    }

    /// Disconnects the agents whose events that replica has relayed.
    pub fn disconnect_relay(&mut self, replica: u64, now: Monotonic) {
        for name in self.sessions.relay_ended(replica) {
            self.registry.disconnected(&name, now);
        }
    }

    /// Records that an enrollment under this name was refused.
    pub fn record_refusal(&mut self, name: &str) {
        let fix = if self.cluster_nodes.is_some() {
            format!(
                "replace its pod with `kubectl delete pod -A --field-selector=spec.nodeName={name} \
                 -l app.kubernetes.io/name=sluice,app.kubernetes.io/component=agent`"
            )
        } else {
            format!("run `kubectl sluice join {name}`, and put the token into the agent's token file")
        };
        let problem =
            "the operator has refused its agent, which has neither a valid certificate nor a valid token";
        self.registry.refused(name, format!("{problem}: {fix}"));
    }

    pub fn is_current_session(&self, name: &str, session: SessionId) -> bool {
        self.sessions.is_current(name, session)
    }

    /// Whether the agent opened its current stream after it sent this `Hello`.
    pub fn is_late(&self, name: &str, hello: &Hello) -> bool {
        self.sessions.is_late(name, hello)
    }

    pub fn session_count(&self) -> u32 {
        self.sessions.count()
    }

    /// Counts the nodes that are not ahead of this store. Stored nodes count even if they have not reconnected yet.
    pub fn following_count(&self) -> usize {
        if self.known_nodes.is_stored() {
            self.registry.nodes().values().filter(|node| node.ahead.is_none()).count()
        } else {
            self.sessions.count() as usize
        }
    }
}

/// The agents' reports.
impl Agents {
    pub fn record_verdicts(&mut self, name: &str, verdicts: &Verdicts, now: Monotonic) {
        self.registry.verdicts(name, verdicts, now);
    }

    /// Returns true if the node's results for the backends have changed.
    pub fn record_report(&mut self, name: &str, report: &Report, now: Monotonic) -> bool {
        self.registry.report(name, report, now)
    }

    pub fn forget_removed_checks(&mut self, name: &str, fleet_plan: &FleetPlan) {
        backend_health::forget_removed_checks(&mut self.registry, fleet_plan, name);
    }

    /// Remembers the filters that are blamed for each unreachable node.
    pub fn record_cut_off_nodes(&mut self, observations: &BTreeMap<String, Vec<NodeObservation>>) {
        for (name, filter_uids) in cut_off(observations) {
            self.registry.cut_off(name, filter_uids);
        }
    }

    pub fn mark_ahead(&mut self, name: &str, message: String, now: Monotonic) {
        self.registry.ahead(name, message, now);
    }

    /// Returns the plan that a node has from a lost store.
    pub fn lost_plan(&self, name: &str) -> Option<&PlanSummary> {
        self.registry.nodes().get(name)?.lost_plan.as_deref()
    }

    pub fn set_lost_plan(&mut self, name: &str, plan: Option<PlanSummary>) {
        self.registry.set_lost_plan(name, plan);
    }

    pub fn show_kept(&mut self, kept: &KeptByNode) {
        self.registry.set_kept(|name| kept.get(name).map(|objects| objects.message()));
    }

    pub fn show_unloaded(&mut self, unloaded: &UnloadedPolicies) {
        for (name, policies) in unloaded.missing() {
            self.registry.set_unloaded_policies(name, policies);
        }
    }

    /// Grants and ends the turns to reset a link. Returns true if the turns have changed.
    pub fn advance_turns(&mut self) -> bool {
        let have_changed = self.turns.advance(&self.registry);
        self.registry.turn_holders = self.turns.holders().cloned().collect();
        have_changed
    }

    /// Returns the turns to commit with the plans.
    pub fn turns_entry(&self, committed: &State) -> Option<(String, Bytes)> {
        self.turns.entry(committed)
    }
}
