//! Keeps a staged filter on the nodes that already enforce it, although this store has not rolled it out.
//!
//! Those nodes got the filter from a lost store. It becomes their previous version, and the other nodes still follow the waves.

use sluice_crds::Kind;
use sluice_policy::Filter;

use super::Index;
use crate::desired::ObjectKey;
use crate::entry::IndexEntry;
use crate::rollout::{Phase, Progress};

impl Index {
    /// Lets `node` keep each filter without a previous version for which `is_enforced` holds. Call it after [`Index::begin_rollouts`].
    pub fn inherit_filters(&mut self, node: &str, is_enforced: impl Fn(&Filter) -> bool) {
        for entry in self.state.entries.values_mut() {
            let is_inherited = self.state.inherited_filters.contains_key(&entry.uid);
            let version = if is_inherited { entry.previous() } else { entry.first_version() };
            if !version.is_some_and(&is_enforced) {
                continue;
            }
            entry.assume_previous();
            self.state.inherited_filters.entry(entry.uid.clone()).or_default().insert(node.to_owned());
        }
    }

    /// Completes the rollout of each inherited filter that all its nodes have, and forgets those that are complete.
    pub fn settle_inherited_filters(&mut self) {
        for (uid, holders) in std::mem::take(&mut self.state.inherited_filters) {
            let Some(key) = self.filter_with_uid(&uid) else { continue };
            let Some(entry) = self.state.entries.get(&key) else { continue };
            let Some(previous) = entry.previous() else { continue };
            if entry.rollout.as_ref().is_some_and(|rollout| rollout.progress.phase == Phase::Done) {
                continue;
            }
            if self.nodes_for(previous).all(|node| holders.contains(node)) {
                self.complete_inherited_rollout(&key);
            } else {
                self.state.inherited_filters.insert(uid, holders);
            }
        }
    }

    /// Gives the inherited filters to all their nodes.
    pub(super) fn spread_inherited_filters(&mut self) {
        for uid in std::mem::take(&mut self.state.inherited_filters).into_keys() {
            if let Some(key) = self.filter_with_uid(&uid) {
                self.complete_inherited_rollout(&key);
            }
        }
    }

    /// Marks the rollout of the inherited version as done. The rollout of a later edit is not affected.
    fn complete_inherited_rollout(&mut self, key: &ObjectKey) {
        let Some(entry) = self.state.entries.get_mut(key) else { return };
        let inherited_generation = entry.previous().map(|filter| filter.object.generation);
        let Some(rollout) = &mut entry.rollout else { return };
        if rollout.target == inherited_generation && rollout.is_under_way() {
            rollout.progress = Progress::done();
        }
    }

    fn filter_with_uid(&self, uid: &str) -> Option<ObjectKey> {
        let mut filters = self.state.entries.iter().filter(|(key, _)| key.kind == Kind::XdpFilter);
        filters.find(|(_, entry)| entry.uid == uid).map(|(key, _)| key.clone())
    }

    /// Returns the nodes that the filter selects, including those whose agent has not connected yet.
    fn nodes_for(&self, filter: &Filter) -> impl Iterator<Item = &String> {
        let names = self.state.nodes.keys().chain(self.without_agent().map(|(name, _)| name));
        names.filter(|name| self.labels(name).is_some_and(|labels| filter.nodes.matches(labels)))
    }
}

impl IndexEntry {
    /// Returns the version of an unfinished rollout that has no previous version.
    fn first_version(&self) -> Option<&Filter> {
        let rollout = self.rollout.as_ref()?;
        if rollout.previous.is_some() || rollout.progress.phase == Phase::Done {
            return None;
        }
        self.filters().find(|filter| Some(filter.object.generation) == rollout.target)
    }
}
