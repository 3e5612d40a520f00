//! Starts, advances and rolls back the rollouts of all filters in the index.

use std::collections::BTreeMap;

use sluice_rollout::NodeObservation;

use super::Index;
use crate::entry::IndexEntry;
use crate::sets;

/// So long after the last change a version that comes again waits for nodes that have not said what they make of others, in
/// milliseconds: some may never answer.
const TURN_MS: i64 = 60_000;

impl Index {
    /// Sees to it that what may be in force now goes out as its rollout says, before plans are made of it. Filters without
    /// an object that no node has any more are let go of.
    pub fn begin_rollouts(&mut self, now: i64) {
        let nodes: Vec<_> = self.nodes().collect();
        let known = self.sets.known(&self.state.entries);
        let rollout_state = |entry: &IndexEntry| match sets::usable(entry, &known) {
            (None, _) if !entry.deleted => entry.rollout.clone(),
            // That its sets are away is no reason to try it again once they are back.
            (_, Some(_)) if entry.is_rolled_back() => entry.rollout.clone(),
            (newest, _) => entry.rolling_to(newest, &nodes, now),
        };
        let rollout_state: Vec<_> = self.state.entries.values().map(rollout_state).collect();
        for (entry, rollout_state) in self.state.entries.values_mut().zip(rollout_state) {
            entry.rollout = rollout_state;
        }
        self.state.retain(|key, entry| key.kind.is_referenced_by_filters() || !entry.has_left());
    }

    /// Nodes have had filters from a store that was lost: one of which this store knows no version before counts as being on
    /// all of them, or the first wave would take it off the others.
    pub fn assume_rolled_out(&mut self) {
        self.state.entries.values_mut().for_each(IndexEntry::assume_rolled_out);
    }

    /// This store knows nothing of what the lost one had: an abort that still stands in an object would take its filter off all nodes.
    pub fn assume_previous(&mut self) {
        self.state.entries.values_mut().for_each(IndexEntry::assume_previous);
    }

    /// Takes rollouts on, or back, by what nodes say of each filter (by uid). True if the plans have to follow.
    pub fn observe_rollouts(&mut self, seen: &BTreeMap<String, Vec<NodeObservation>>, now: i64) -> bool {
        let (mut others_turn, mut moved) = (self.others_turn(seen, now), false);
        for entry in self.state.entries.values_mut() {
            if entry.observe(heard(seen, entry), others_turn, now) {
                (others_turn, moved) = (true, true);
            }
        }
        moved
    }

    /// Whether a version that comes again has to wait: others have changed, and nodes have yet to say what they make of that.
    pub fn others_turn(&self, seen: &BTreeMap<String, Vec<NodeObservation>>, now: i64) -> bool {
        let all = || self.state.entries.values();
        // Moments to come are of a replica whose clock is ahead.
        let has_moved = |at: i64| (0..TURN_MS).contains(&now.saturating_sub(at));
        all().filter_map(IndexEntry::moved_at).any(has_moved)
            && all().any(|entry| entry.is_unanswered(heard(seen, entry)))
    }

    /// When the next wave may begin after this moment although no node says anything, in Unix milliseconds.
    pub fn next_wave(&self, now: i64) -> Option<i64> {
        let all = || self.state.entries.values();
        let turns = all().filter_map(IndexEntry::moved_at).map(|at| at.saturating_add(TURN_MS));
        all().filter_map(IndexEntry::holds_until).chain(turns).filter(|at| *at > now).min()
    }
}

fn heard<'s, 'n>(
    seen: &'s BTreeMap<String, Vec<NodeObservation<'n>>>,
    entry: &IndexEntry,
) -> &'s [NodeObservation<'n>] {
    seen.get(&entry.uid).map_or(&[], Vec::as_slice)
}
