//! Keeps the missing objects of the nodes that are ahead, and admits those nodes once their plans would take nothing away.

use std::collections::BTreeMap;
use std::sync::Arc;

use sluice_address_set::AddressSet;
use sluice_compile::filter_hash;
use sluice_distribute::{is_behind, may_serve, running_origin};
use sluice_index::{Index, Monotonic, Snapshot};
use sluice_plan::Epoch;
use sluice_policy::Filter;
use sluice_proto::v1::{Hello, PlanSummary};
use sluice_raft::{Blob, Bytes, Command, Leadership, Lineage, PlanOrigin, ProposeError, Raft, State};
use sluice_status::{NodeState, RECONNECT_MS};

use super::agents::Agents;
use crate::clock::monotonic_now;
use crate::planner::{FleetPlan, Frozen, KeptClass};
use crate::stored;
use crate::stored::index_edits::INDEX;
use crate::takeover::{AheadNode, Comparison, Exclusivity, Kept, KeptByNode, Loss};

/// Only `recover` goes above this incarnation. A faulty agent could otherwise use up the numbers that `recover` accepts.
const MAX_AUTOMATIC_INCARNATION: u64 = 1 << 16;
/// The interval at which a node that waits for other nodes, for the Lease or for replicas is considered again.
const RECHECK_MS: i64 = 500;

pub struct Takeover {
    /// Nodes that enforce an epoch that this store never committed.
    ahead: BTreeMap<String, AheadNode>,
    /// The monotonic time at which the first such node reported.
    first_ahead_at: Option<Monotonic>,
    /// `None` if only `recover` admits those nodes.
    exclusivity: Option<Exclusivity>,
    kept: Kept,
    /// What the nodes keep in the newest plans.
    kept_by_node: KeptByNode,
    /// The time at which a kept object next ends, in Unix milliseconds.
    next_expiry: Option<i64>,
}

impl Takeover {
    /// `index` must be the committed one.
    pub fn new(
        exclusivity: Option<Exclusivity>,
        committed: &State,
        index: &Index,
        agents: &mut Agents,
    ) -> Takeover {
        let mut takeover = Takeover {
            ahead: BTreeMap::new(),
            first_ahead_at: None,
            exclusivity,
            // An unreadable record has made every plan unknown, so the nodes bring their objects again.
            kept: stored::kept::read(committed).unwrap_or_default(),
            kept_by_node: KeptByNode::new(),
            next_expiry: None,
        };
        // The kept addresses must be reserved before the first plan.
        if !takeover.kept.is_empty() {
            let is_paused = false;
            takeover.kept_classes(index, &mut index.snapshot(), agents, is_paused);
        }
        takeover
    }

    #[cfg(test)]
    pub fn set_exclusivity(&mut self, exclusivity: Exclusivity) {
        self.exclusivity = Some(exclusivity);
    }

    /// Whether the leader admits a node by itself once it would lose nothing.
    pub fn is_automatic(&self) -> bool {
        self.exclusivity.is_some()
    }

    pub fn ahead(&self) -> &BTreeMap<String, AheadNode> {
        &self.ahead
    }

    pub fn kept(&self) -> &KeptByNode {
        &self.kept_by_node
    }

    /// Records that the node follows this store. Returns true if the plans must change.
    pub fn note_connected(&mut self, name: &str) -> bool {
        self.ahead.remove(name).is_some() && self.kept.brought_by(name).is_some()
    }

    pub fn forget(&mut self, name: &str) {
        self.ahead.remove(name);
        self.kept.forget(name);
    }

    /// Gives up all kept objects. Returns true if there were any.
    pub fn give_up(&mut self) -> bool {
        !std::mem::take(&mut self.kept).is_empty()
    }

    pub fn unblock(&mut self, addresses: &AddressSet) {
        self.kept.unblock(addresses);
    }

    pub fn keeps_objects(&self) -> bool {
        !self.kept.is_empty()
    }

    pub fn next_expiry(&self) -> Option<i64> {
        self.next_expiry
    }

    pub fn clear_expiry(&mut self) {
        self.next_expiry = None;
    }

    /// Returns the classes of the nodes that keep objects, and names those in the nodes' statuses. Adds their sets to the snapshot.
    pub fn kept_classes(
        &mut self,
        index: &Index,
        snapshot: &mut Snapshot,
        agents: &mut Agents,
        is_paused: bool,
    ) -> Vec<KeptClass> {
        let (classes, by_node) = self.kept.classes(index, snapshot, &self.ahead, is_paused);
        agents.show_kept(&by_node);
        self.kept_by_node = by_node;
        classes
    }

    /// Call it with the plans of those classes, before they are committed.
    pub fn forget_returned(&mut self, index: &Index, plans: &FleetPlan) {
        self.kept.forget_returned(index, plans, &self.ahead);
        self.next_expiry = self.kept.next_expiry(plans.snapshot.now);
    }

    /// Returns the kept objects to commit with the plans, if they have changed.
    pub fn kept_entry(&self, committed: &State) -> Option<(String, Bytes)> {
        stored::kept::entry(&self.kept, committed)
    }

    /// Records a node whose plan this store did not issue. Returns true if that is news.
    pub fn note_ahead(
        &mut self,
        name: &str,
        epoch: Epoch,
        hello: &Hello,
        agents: &mut Agents,
        now: Monotonic,
    ) -> bool {
        let origin = running_origin(hello)
            .unwrap_or_else(|| PlanOrigin { cluster_id: hello.cluster_id.clone(), epoch });
        let has_same_origin = self.ahead.get(name).is_some_and(|node| node.origin == origin);
        let mut summary = hello.enforced.clone();
        let belongings = summary.as_mut().and_then(|summary| summary.belongings.take());
        if has_same_origin && agents.lost_plan(name) == summary.as_ref() {
            return false;
        }
        match belongings.as_ref().zip(summary.as_ref()) {
            Some((belongings, summary)) if self.is_automatic() => self.kept.note(name, belongings, summary),
            _ => self.kept.forget(name),
        }

        tracing::warn!(node = name, %epoch, cluster = origin.cluster_id, "this node enforces an epoch that this store never committed");
        let node = AheadNode { origin, losses: None, is_automatic: self.is_automatic() };
        agents.mark_ahead(name, node.message(), now);
        agents.set_lost_plan(name, summary);
        self.ahead.insert(name.to_owned(), node);
        self.first_ahead_at.get_or_insert(now);
        true
    }

    /// Keeps the waves of a rollout from taking a filter off the nodes that have it from a lost store.
    pub fn keep_filters_of_lost_store(&self, index: &mut Index, agents: &Agents, committed: &State) {
        if self.follows_lost_store(agents, committed) {
            skip_waves(index, agents);
        } else if self.is_automatic() {
            for name in self.ahead.keys() {
                if let Some(plan) = agents.lost_plan(name) {
                    index.inherit_filters(name, |filter| enforces(plan, filter));
                }
            }
            self.kept.inherit_filters(index);
        }
        index.settle_inherited_filters();
    }

    /// Whether all nodes will get this store's plans in place of a lost store's: it was recovered and has no plan yet, or most
    /// nodes wait for `recover`.
    fn follows_lost_store(&self, agents: &Agents, committed: &State) -> bool {
        let is_recovered = committed.epoch.incarnation > State::default().epoch.incarnation;
        let has_no_plan = !committed.blobs.contains_key(INDEX);
        let needs_recover = !self.is_automatic() && self.most_nodes_are_ahead(agents);
        needs_recover || (is_recovered && has_no_plan)
    }

    /// Whether more nodes are ahead of this store than follow it.
    ///
    /// A single node that is ahead may come from another fleet, so it proves nothing about the others.
    fn most_nodes_are_ahead(&self, agents: &Agents) -> bool {
        self.ahead.len() > agents.following_count()
    }

    /// Whether the waves of a rollout would take a filter off the nodes that `recover` admits.
    pub fn must_recovery_skip_waves(&self, agents: &Agents) -> bool {
        let of_waiting_nodes = self.ahead.values().flat_map(|node| node.losses.iter().flatten());
        let mut losses = of_waiting_nodes.chain(self.kept_by_node.values().flat_map(|kept| &kept.losses));
        self.most_nodes_are_ahead(agents) || losses.any(|loss| matches!(loss, Loss::UntilWave(_)))
    }

    /// Confirms the pending deletions if no node enforces any of the deleted policies.
    ///
    /// An outdated store holds deletions that the nodes have already carried out. Its plans would bring those objects back.
    pub fn complete_past_deletions(&self, index: &mut Index, agents: &Agents) {
        let registry = agents.registry();
        if !self.is_automatic() || self.ahead.is_empty() || !registry.settled(monotonic_now()) {
            return;
        }
        let deleted = pending_deletions(index);
        let may_enforce_any = |node: &Arc<NodeState>| match (&node.ahead, &node.lost_plan) {
            (Some(_), Some(plan)) => plan.objects.iter().any(|path| deleted.contains(path)),
            (Some(_), None) => true,
            (None, _) => node.connected,
        };
        if !deleted.is_empty() && !registry.nodes().values().any(may_enforce_any) {
            index.confirm_mass_deletion();
        }
    }

    /// Updates the losses of each node that is ahead. Call it after each commit of the plans.
    pub fn compare_with_lost_plans(
        &mut self,
        raft: &Raft,
        index: &Index,
        plans: &FleetPlan,
        agents: &mut Agents,
    ) {
        if self.ahead.is_empty() {
            return;
        }
        let committed = committed_state(raft);
        let comparison = Comparison::new(index, &plans.snapshot, &committed);
        for (name, node) in &mut self.ahead {
            // A node that cannot load its objects has no plan with them.
            let has_no_plan =
                plans.degraded.get(name).is_some_and(|degraded| degraded.frozen != Frozen::Nothing);
            let brought = if has_no_plan { None } else { self.kept.brought_by(name) };
            let mut losses = comparison.losses(name, agents.lost_plan(name), brought);
            if node.origin.epoch.incarnation >= MAX_AUTOMATIC_INCARNATION {
                losses.push(Loss::ImplausibleEpoch);
            }
            if node.losses.as_ref() != Some(&losses) {
                node.losses = Some(losses);
                agents.mark_ahead(name, node.message(), monotonic_now());
            }
        }
    }

    /// Returns the nodes that would lose nothing, and that are not served yet.
    fn waiting_nodes(&self, committed: &State, cluster_id: &str) -> Vec<(&String, &PlanOrigin)> {
        let safe = self.ahead.iter().filter(|(_, node)| node.is_automatic && node.loses_nothing());
        let origins = safe.map(|(name, node)| (name, &node.origin));
        origins.filter(|(name, origin)| !may_serve(name, origin, committed, cluster_id)).collect()
    }

    fn has_waiting_nodes(&self, raft: &Raft) -> bool {
        !self.waiting_nodes(&committed_state(raft), &raft.identity().cluster_id).is_empty()
    }

    /// Returns the time at which to consider the waiting nodes again, if there are any.
    pub fn next_check(&self, raft: &Raft, now: Monotonic) -> Option<Monotonic> {
        if self.has_waiting_nodes(raft) { Some(now + RECHECK_MS) } else { None }
    }

    /// Whether there are waiting nodes, and the leader may admit them now.
    pub fn is_due(&self, raft: &Raft, index: &Index, agents: &Agents, now: Monotonic) -> bool {
        if !self.has_waiting_nodes(raft) {
            return false;
        }
        // A plan lacks the addresses of the nodes that have not reported to this store, so those get the usual time to reconnect.
        let has_placeholders = index.state().nodes.values().any(|node| node.is_placeholder);
        let knows_all_nodes = !has_placeholders && index.without_agent().next().is_none();
        let has_waited = self.first_ahead_at.is_some_and(|since| now >= since + RECONNECT_MS);

        let is_exclusive = self.exclusivity.as_ref().is_some_and(|evidence| evidence.holds(raft));
        let knows_deletions = agents.registry().settled(now) || pending_deletions(index).is_empty();
        is_exclusive && knows_deletions && (knows_all_nodes || has_waited)
    }

    /// Admits the waiting nodes. Raises the incarnation if one of them would reject the current epoch.
    pub async fn admit_waiting_nodes(&self, leadership: &Leadership) -> Result<(), ProposeError> {
        let committed = committed_state(leadership.raft());
        let cluster_id = &leadership.raft().identity().cluster_id;
        let mut lineage = Arc::unwrap_or_clone(committed.blob::<Lineage>().unwrap_or_default());
        lineage.admitted.retain(|name, _| self.ahead.contains_key(name));

        let mut seen_incarnation = None;
        for (name, origin) in self.waiting_nodes(&committed, cluster_id) {
            tracing::info!(node = name, epoch = %origin.epoch, "taking over a node that loses nothing");
            lineage.admitted.insert(name.clone(), origin.clone());
            if !is_behind(origin, &committed, cluster_id) {
                seen_incarnation = seen_incarnation.max(Some(origin.epoch.incarnation));
            }
        }
        if let Some(seen) = seen_incarnation {
            let incarnation = seen.max(committed.epoch.incarnation) + 1;
            lineage.skip(committed.epoch, Epoch { incarnation, ..Epoch::default() });
        }

        // The lineage is committed first, because a higher incarnation alone would admit every node.
        commit_lineage(leadership, &lineage).await?;
        if let Some(seen_incarnation) = seen_incarnation {
            leadership.propose(Command::Recover { seen_incarnation }).await?;
            tracing::warn!("this store replaces a lost one: repeat any revocations");
        }
        Ok(())
    }
}

/// Treats every running rollout as complete.
pub fn skip_waves(index: &mut Index, agents: &Agents) {
    index.assume_rolled_out();
    if !agents.has_stored_nodes() {
        index.assume_previous();
    }
}

pub async fn clear_lineage(leadership: &Leadership) -> Result<(), ProposeError> {
    commit_lineage(leadership, &Lineage::default()).await
}

async fn commit_lineage(leadership: &Leadership, lineage: &Lineage) -> Result<(), ProposeError> {
    let (key, bytes) = lineage.entry();
    leadership.propose(Command::PutBlob { key, bytes }).await?;
    Ok(())
}

fn committed_state(raft: &Raft) -> Arc<State> {
    raft.state().borrow().clone()
}

/// Returns the deleted policies that the deletion guard or a rollout keeps in the plans.
fn pending_deletions(index: &Index) -> Vec<String> {
    let policies = index.state().entries.keys().filter(|key| !key.kind.is_referenced_by_filters());
    policies.filter(|key| index.object(key).is_none()).map(ToString::to_string).collect()
}

/// Whether the plan has this version of the filter.
fn enforces(plan: &PlanSummary, filter: &Filter) -> bool {
    plan.filter_hashes.get(&filter.object.name).is_some_and(|hash| *hash == filter_hash(filter).0)
}
