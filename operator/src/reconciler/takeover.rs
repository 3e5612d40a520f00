//! Compares the plans of the nodes that are ahead with the committed ones, and admits the nodes that would lose nothing.

use std::sync::Arc;

use sluice_compile::filter_hash;
use sluice_distribute::{is_behind, may_serve, running_origin};
use sluice_plan::Epoch;
use sluice_policy::Filter;
use sluice_proto::v1::{Hello, PlanSummary};
use sluice_raft::{Blob, Command, Lineage, PlanOrigin, ProposeError, State};
use sluice_status::{NodeState, RECONNECT_MS};

use super::Reconciler;
use crate::clock::monotonic_ms;
use crate::takeover::{AheadNode, Comparison, Loss};

/// Only `recover` goes above this incarnation. A faulty agent could otherwise use up the numbers that `recover` accepts.
const MAX_AUTOMATIC_INCARNATION: u64 = 1 << 16;
/// The interval at which a node that waits for other nodes, for the Lease or for replicas is considered again.
const RECHECK_MS: i64 = 500;

impl Reconciler {
    /// Records a node whose plan this store did not issue. Returns true if that is news.
    pub(super) fn note_ahead(&mut self, name: &str, epoch: Epoch, hello: &Hello, now: i64) -> bool {
        let origin = running_origin(hello)
            .unwrap_or_else(|| PlanOrigin { cluster_id: hello.cluster_id.clone(), epoch });
        let known_plan = self.registry.nodes().get(name).and_then(|node| node.lost_plan.as_deref());
        let has_same_origin = self.ahead.get(name).is_some_and(|node| node.origin == origin);
        if has_same_origin && known_plan == hello.enforced.as_ref() {
            return false;
        }
        tracing::warn!(node = name, %epoch, cluster = origin.cluster_id, "this node enforces an epoch that this store never committed");
        let node = AheadNode { origin, losses: None, is_automatic: self.exclusivity.is_some() };
        self.registry.ahead(name, node.message(), now);
        self.registry.set_lost_plan(name, hello.enforced.clone());
        self.ahead.insert(name.to_owned(), node);
        self.first_ahead_at.get_or_insert(now);
        true
    }

    /// Keeps the waves of a rollout from taking a filter off the nodes that have it from a lost store.
    pub(super) fn keep_filters_of_lost_store(&mut self, committed: &State) {
        if self.follows_lost_store(committed) {
            self.skip_waves();
        } else if self.exclusivity.is_some() {
            for name in self.ahead.keys() {
                if let Some(plan) = self.registry.nodes().get(name).and_then(|node| node.lost_plan.as_deref())
                {
                    self.index.inherit_filters(name, |filter| enforces(plan, filter));
                }
            }
        }
        self.index.settle_inherited_filters();
    }

    /// An outdated store holds deletions that the nodes have already carried out. Its plans would bring those objects back.
    pub(super) fn complete_past_deletions(&mut self) {
        if self.exclusivity.is_none() || self.ahead.is_empty() || !self.registry.settled(monotonic_ms()) {
            return;
        }
        let deleted = self.pending_deletions();
        let may_enforce_any = |node: &Arc<NodeState>| match (&node.ahead, &node.lost_plan) {
            (Some(_), Some(plan)) => plan.objects.iter().any(|path| deleted.contains(path)),
            (Some(_), None) => true,
            (None, _) => node.connected,
        };
        if !deleted.is_empty() && !self.registry.nodes().values().any(may_enforce_any) {
            self.index.confirm_mass_deletion();
        }
    }

    /// Returns the deleted policies that the deletion guard or a rollout keeps in the plans.
    fn pending_deletions(&self) -> Vec<String> {
        let policies = self.index.state().entries.keys().filter(|key| !key.kind.is_referenced_by_filters());
        policies.filter(|key| self.index.object(key).is_none()).map(ToString::to_string).collect()
    }

    fn skip_waves(&mut self) {
        self.index.assume_rolled_out();
        if !self.known_nodes.is_stored() {
            self.index.assume_previous();
        }
    }

    /// Call it after each commit of the plans.
    pub(super) fn compare_with_lost_plans(&mut self) {
        if self.ahead.is_empty() {
            return;
        }
        let committed = self.committed();
        let comparison = Comparison::new(&self.index, &self.fleet_plan.snapshot, &committed);
        for (name, node) in &mut self.ahead {
            let enforced = self.registry.nodes().get(name).and_then(|node| node.lost_plan.as_deref());
            let mut losses = comparison.losses(name, enforced);
            if node.origin.epoch.incarnation >= MAX_AUTOMATIC_INCARNATION {
                losses.push(Loss::ImplausibleEpoch);
            }
            if node.losses.as_ref() != Some(&losses) {
                node.losses = Some(losses);
                self.registry.ahead(name, node.message(), monotonic_ms());
            }
        }
    }

    /// Returns the nodes that would lose nothing, and that are not served yet.
    fn waiting_nodes(&self, committed: &State) -> Vec<(&String, &PlanOrigin)> {
        let cluster_id = &self.leadership.raft().identity().cluster_id;
        let safe = self.ahead.iter().filter(|(_, node)| node.is_automatic && node.loses_nothing());
        let origins = safe.map(|(name, node)| (name, &node.origin));
        origins.filter(|(name, origin)| !may_serve(name, origin, committed, cluster_id)).collect()
    }

    pub(super) fn is_takeover_due(&self, now: i64) -> bool {
        self.takeover_deadline(now).is_some() && self.may_take_over(now)
    }

    /// Returns the time at which to consider the waiting nodes again, if there are any.
    pub(super) fn takeover_deadline(&self, now: i64) -> Option<i64> {
        if self.waiting_nodes(&self.committed()).is_empty() { None } else { Some(now + RECHECK_MS) }
    }

    /// A plan lacks the addresses of the nodes that have not reported to this store, so those get the usual time to reconnect.
    fn may_take_over(&self, now: i64) -> bool {
        let has_placeholders = self.index.state().nodes.values().any(|node| node.is_placeholder);
        let knows_all_nodes = !has_placeholders && self.index.without_agent().next().is_none();
        let has_waited = self.first_ahead_at.is_some_and(|since| now >= since + RECONNECT_MS);
        let is_exclusive =
            self.exclusivity.as_ref().is_some_and(|evidence| evidence.holds(self.leadership.raft()));
        let knows_deletions = self.registry.settled(now) || self.pending_deletions().is_empty();
        is_exclusive && knows_deletions && (knows_all_nodes || has_waited)
    }

    /// Admits the waiting nodes. Raises the incarnation if one of them would reject the current epoch.
    pub(super) async fn take_over(&mut self) -> Result<(), ProposeError> {
        if !self.is_takeover_due(monotonic_ms()) {
            return Ok(());
        }
        let committed = self.committed();
        let cluster_id = &self.leadership.raft().identity().cluster_id;
        let mut lineage = Arc::unwrap_or_clone(committed.blob::<Lineage>().unwrap_or_default());
        lineage.admitted.retain(|name, _| self.ahead.contains_key(name));
        let mut seen_incarnation = None;
        for (name, origin) in self.waiting_nodes(&committed) {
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
        self.commit_lineage(&lineage).await?;
        if let Some(seen_incarnation) = seen_incarnation {
            self.leadership.propose(Command::Recover { seen_incarnation }).await?;
            tracing::warn!("this store replaces a lost one: repeat any revocations");
        }
        Ok(())
    }

    /// Prepares for `recover`, after which every node gets the committed plan, whatever it loses.
    pub(super) async fn accept_losses(&mut self) -> Result<(), ProposeError> {
        if self.exclusivity.is_none() {
            return Ok(());
        }
        if self.most_nodes_are_ahead() || self.ahead.values().any(awaits_wave) {
            self.skip_waves();
            self.plan().await?;
        }
        self.commit_lineage(&Lineage::default()).await
    }

    async fn commit_lineage(&self, lineage: &Lineage) -> Result<(), ProposeError> {
        let (key, bytes) = lineage.entry();
        self.leadership.propose(Command::PutBlob { key, bytes }).await?;
        Ok(())
    }

    fn committed(&self) -> Arc<State> {
        self.leadership.raft().state().borrow().clone()
    }
}

fn awaits_wave(node: &AheadNode) -> bool {
    node.losses.iter().flatten().any(|loss| matches!(loss, Loss::UntilWave(_)))
}

/// Whether the plan has this version of the filter. Agents before release 0.8.0 report only names.
fn enforces(plan: &PlanSummary, filter: &Filter) -> bool {
    let name = &filter.object.name;
    match plan.filter_hashes.get(name) {
        Some(hash) => *hash == filter_hash(filter).0,
        None => plan.objects.contains(&format!("XdpFilter/{name}")),
    }
}
