//! Filters on their way to the nodes, all of them together.

use std::collections::BTreeMap;

use sluice_crds::Kind;
use sluice_rollout::Seen;

use super::Index;
use crate::held::Held;
use crate::sets;

/// So long after the last change a version that comes again waits for nodes that have not said what they make of others, in
/// milliseconds: some may never answer.
const TURN_MS: i64 = 60_000;

impl Index {
    /// Sees to it that what may be in force now goes out as its rollout says, before plans are made of it. Filters without
    /// an object that no node has any more are let go of.
    pub fn begin_rollouts(&mut self, now: i64) {
        let nodes: Vec<_> = self.nodes().collect();
        let known = self.sets.known(&self.state.held);
        let rolling = |held: &Held| match sets::usable(held, &known) {
            (None, _) if !held.gone => held.rolling.clone(),
            // That its sets are away is no reason to try it again once they are back.
            (_, Some(_)) if held.is_taken_back() => held.rolling.clone(),
            (newest, _) => held.rolling_to(newest, &nodes, now),
        };
        let rolling: Vec<_> = self.state.held.values().map(rolling).collect();
        for (held, rolling) in self.state.held.values_mut().zip(rolling) {
            held.rolling = rolling;
        }
        let set = Kind::XdpAddressSet.name();
        self.state.retain(|key, held| key.kind == set || !held.has_left());
    }

    /// Nodes have had filters from a store that was lost: one of which this store knows no version before counts as being on
    /// all of them, or the first wave would take it off the others.
    pub fn take_as_spread(&mut self) {
        self.state.held.values_mut().for_each(Held::take_as_spread);
    }

    /// This store knows nothing of what the lost one had: an abort that still stands in an object would take its filter off all nodes.
    pub fn take_as_former(&mut self) {
        self.state.held.values_mut().for_each(Held::take_as_former);
    }

    /// Takes rollouts on, or back, by what nodes say of each filter (by uid). True if the plans have to follow.
    pub fn observe_rollouts(&mut self, seen: &BTreeMap<String, Vec<Seen>>, now: i64) -> bool {
        let (mut others_turn, mut moved) = (self.others_turn(seen, now), false);
        for held in self.state.held.values_mut() {
            if held.observe(heard(seen, held), others_turn, now) {
                (others_turn, moved) = (true, true);
            }
        }
        moved
    }

    /// Whether a version that comes again has to wait: others have changed, and nodes have yet to say what they make of that.
    pub fn others_turn(&self, seen: &BTreeMap<String, Vec<Seen>>, now: i64) -> bool {
        let all = || self.state.held.values();
        // Moments to come are of a replica whose clock is ahead.
        let has_moved = |at: i64| (0..TURN_MS).contains(&now.saturating_sub(at));
        all().filter_map(Held::moved_at).any(has_moved)
            && all().any(|held| held.is_unanswered(heard(seen, held)))
    }

    /// When the next wave may begin after this moment although no node says anything, in Unix milliseconds.
    pub fn next_wave(&self, now: i64) -> Option<i64> {
        let all = || self.state.held.values();
        let turns = all().filter_map(Held::moved_at).map(|at| at.saturating_add(TURN_MS));
        all().filter_map(Held::holds_until).chain(turns).filter(|at| *at > now).min()
    }
}

fn heard<'s, 'n>(seen: &'s BTreeMap<String, Vec<Seen<'n>>>, held: &Held) -> &'s [Seen<'n>] {
    seen.get(&held.uid).map_or(&[], Vec::as_slice)
}
