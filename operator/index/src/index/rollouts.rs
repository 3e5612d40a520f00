//! Starts, advances and rolls back the rollouts of all filters in the index.

use std::collections::BTreeMap;

use super::Index;
use crate::entry::IndexEntry;
use crate::monotonic::Monotonic;
use crate::rollout::NodeObservation;
use crate::usable_version;

/// How long a retried rollout waits for nodes to report on other rollouts, in milliseconds since the last wave began. The wait is
/// limited because some nodes may never report.
const MAX_RETRY_WAIT_MS: i64 = 60_000;

impl Index {
    /// Starts a rollout for each filter that has a new usable version. Call it before planning. Also removes deleted filters that
    /// no node has any more.
    pub fn begin_rollouts(&mut self, now: Monotonic) {
        let nodes: Vec<_> = self.nodes().collect();
        let known = self.sets.known(&self.state.entries);
        let next_state =
            |entry: &IndexEntry| match usable_version::usable(entry, &known, &self.state.unloaded_sets) {
                // The entry is not a filter, or has no usable version.
                (None, _) if !entry.deleted => entry.rollout.clone(),
                // A rolled-back version must not be retried just because its sets disappear and return.
                (_, Some(_)) if entry.is_rolled_back() => entry.rollout.clone(),
                (newest, _) => entry.rolling_to(newest, &nodes, now),
            };
        let next_states: Vec<_> = self.state.entries.values().map(next_state).collect();
        for (entry, state) in self.state.entries.values_mut().zip(next_states) {
            entry.rollout = state;
        }
        self.state.retain(|key, entry| key.kind.is_referenced_by_filters() || !entry.has_left());
    }

    /// Completes the rollouts of filters without a known previous version, after recovery from a lost store. Nodes already
    /// enforce these filters, and the first wave would remove them from all other nodes.
    pub fn assume_rolled_out(&mut self) {
        self.spread_inherited_filters();
        self.state.entries.values_mut().for_each(IndexEntry::assume_rolled_out);
    }

    /// Makes each filter its own previous version if it has none, after recovery from a lost store. Otherwise a leftover abort
    /// annotation would remove the filter from all nodes.
    pub fn assume_previous(&mut self) {
        self.state.entries.values_mut().for_each(IndexEntry::assume_previous);
    }

    /// Steps each rollout with the node observations, which are keyed by filter uid. Returns true if the plans must be
    /// recomputed.
    pub fn observe_rollouts(
        &mut self,
        observations: &BTreeMap<String, Vec<NodeObservation>>,
        now: Monotonic,
    ) -> bool {
        let mut awaits_other_rollout = self.awaits_other_rollout(observations, now);
        let mut moved = false;
        for entry in self.state.entries.values_mut() {
            if entry.observe(observations_of(observations, entry), awaits_other_rollout, now) {
                // The nodes have not reported on this step yet, so the retried rollouts after it must wait.
                awaits_other_rollout = true;
                moved = true;
            }
        }
        moved
    }

    /// Whether retried rollouts must wait: a wave began recently, and some reached nodes have not reported yet.
    pub fn awaits_other_rollout(
        &self,
        observations: &BTreeMap<String, Vec<NodeObservation>>,
        now: Monotonic,
    ) -> bool {
        let entries = || self.state.entries.values();
        // A time in the future comes from a replica whose clock is ahead.
        let is_recent = |at: Monotonic| (0..MAX_RETRY_WAIT_MS).contains(&(now - at));
        entries().filter_map(IndexEntry::moved_at).any(is_recent)
            && entries().any(|entry| entry.is_unanswered(observations_of(observations, entry)))
    }

    /// Returns the next time after `now` at which a wave can start without a new report, in Unix milliseconds.
    pub fn next_wave(&self, now: Monotonic) -> Option<Monotonic> {
        let entries = || self.state.entries.values();
        let wait_ends = entries().filter_map(IndexEntry::moved_at).map(|at| at + MAX_RETRY_WAIT_MS);
        entries().filter_map(IndexEntry::holds_until).chain(wait_ends).filter(|at| *at > now).min()
    }
}

fn observations_of<'s, 'n>(
    observations: &'s BTreeMap<String, Vec<NodeObservation<'n>>>,
    entry: &IndexEntry,
) -> &'s [NodeObservation<'n>] {
    observations.get(&entry.uid).map_or(&[], Vec::as_slice)
}
