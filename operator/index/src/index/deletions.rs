//! Removes the objects that the source no longer has, and holds a mass deletion until a user confirms it.
//!
//! The guard keeps an empty source from leaving every node unfiltered. In a cluster it never holds an object that only grants access.
//! It also needs a remaining object there, whose status reports the held deletion.

use std::collections::BTreeSet;

use sluice_crds::Kind;
use sluice_plan::DeletionGuard;
use sluice_policy::{Action, Filter};

use super::Index;
use crate::desired::{Desired, ObjectKey};
use crate::entry::IndexEntry;
use crate::rollout::Phase;
use crate::sets;

/// Deletions that follow each other within this many milliseconds belong together. A prune deletes one object after another.
const BURST_GAP_MS: i64 = 2_000;
/// After a user has restored most of the held objects, the guard waits this many milliseconds for the others.
const RESTORE_GAP_MS: i64 = 10_000;
/// No deletion among fewer objects than this counts as a mass deletion.
const MIN_GUARDED_OBJECTS: usize = 4;

/// The progress of a user who undoes a mass deletion.
#[derive(Debug, Default)]
pub(super) struct Restoration {
    restored: usize,
    /// The time at which the remaining objects count as an ordinary deletion, in Unix milliseconds.
    pub ends_at: Option<i64>,
}

/// Recent deletions, which the guard counts together.
#[derive(Debug, Default)]
pub(super) struct Burst {
    /// In Unix milliseconds.
    ends_at: i64,
    is_held: bool,
    /// The objects that return if the guard holds the rest: those of the last [`BURST_GAP_MS`] and all Pass filters, whose traffic the
    /// held Drop rules would otherwise take.
    deleted: Vec<Deleted>,
}

#[derive(Debug)]
struct Deleted {
    key: ObjectKey,
    entry: IndexEntry,
    /// In Unix milliseconds.
    at: i64,
}

impl Deleted {
    fn passes_traffic(&self) -> bool {
        self.entry.filters().any(passes_traffic)
    }

    fn is_recent(&self, now: i64) -> bool {
        now < self.at + BURST_GAP_MS
    }
}

impl Burst {
    /// Returns the sets that the deleted Pass filters would need if they returned.
    fn sets(&self) -> impl Iterator<Item = &String> {
        let passing = self.deleted.iter().filter(|deleted| deleted.passes_traffic());
        passing.flat_map(|deleted| deleted.entry.filters()).flat_map(Filter::sets)
    }

    pub(super) fn frees_sets_at(&self) -> Option<i64> {
        let holds_sets = self.sets().next().is_some();
        holds_sets.then_some(self.ends_at)
    }

    /// Ends the burst if its time is over. Returns true if that frees any set.
    pub(super) fn end_if_due(&mut self, now: i64) -> bool {
        if now < self.ends_at {
            return false;
        }
        let ended = std::mem::take(self);
        ended.frees_sets_at().is_some()
    }
}

impl Index {
    /// Whether the object is part of an unconfirmed mass deletion. It stays active until a user confirms the deletion.
    pub fn has_vanished(&self, key: &ObjectKey) -> bool {
        self.state.held_deletions.contains(key) && self.desired.synced && !self.desired.may_contain(key)
    }

    /// Confirms a mass deletion, and immediately completes all deletions that are rolling out or wait for a replacement.
    /// Returns true if anything changed.
    pub fn confirm_mass_deletion(&mut self) -> bool {
        let released_stand_ins = self.release_stand_ins();
        let released_held = self.release_held();
        let entries_before = self.state.entries.len();
        self.state.retain(|_, entry| !entry.deleted || !entry.leaves_in_waves());
        released_stand_ins || released_held || self.state.entries.len() < entries_before
    }

    /// Deletes the objects that a user has left out when restoring the others. Returns true if there were any.
    pub(super) fn end_restoration_if_due(&mut self, now: i64) -> bool {
        let is_due = self.restoration.ends_at.is_some_and(|ends_at| ends_at <= now);
        if !is_due {
            return false;
        }
        self.restoration.ends_at = None;
        self.release_held()
    }

    /// Completes the deletions that the guard holds. Returns true if there were any.
    fn release_held(&mut self) -> bool {
        // Until the source has been read completely, it is unknown which objects were deleted, so the guard stays.
        if !self.desired.shows_deletions() || self.state.held_deletions.is_empty() {
            return false;
        }
        self.state.held_deletions.clear();
        self.burst = Burst::default();
        self.restoration = Restoration::default();

        let desired = self.desired.clone();
        self.follow_renames(&desired);
        self.remove_unheld(&desired);
        self.state.update_pools(&self.desired);
        true
    }

    /// Removes the objects that the source no longer has, unless the guard holds them.
    pub(super) fn remove_absent(&mut self, desired: &Desired) {
        // Generated balancers follow their Services, and the guard ignores them.
        self.state.retain(|key, entry| !entry.generated || desired.may_contain(key));

        let guard = desired.fleet.as_ref().unwrap_or(&self.state.fleet).deletion_guard.clone();
        let mut absent = BTreeSet::new();
        for (key, entry) in &self.state.entries {
            if !entry.deleted && !desired.may_contain(key) && is_guarded(&guard, desired, key) {
                absent.insert(key.clone());
            }
        }

        let mut held = std::mem::take(&mut self.state.held_deletions);
        let restored = held.iter().filter(|key| desired.objects.contains_key(key)).count();
        held.retain(|key| {
            self.state.entries.contains_key(key)
                && !desired.objects.contains_key(key)
                && is_guarded(&guard, desired, key)
        });
        if restored > 0 {
            self.record_restored(restored, &held);
        }

        let held_before = held.len();
        let newly_absent = &absent - &held;
        if !newly_absent.is_empty() {
            self.hold_or_add_to_burst(newly_absent, &mut held, desired);
        }
        if desired.nodes.is_some() {
            let released = self.released_in_cluster(&held, desired);
            held = &held - &released;
            // The burst remembers these, so that they count together with the rest of the prune.
            self.add_to_burst(released);
        }
        if held.is_empty() || held.len() > held_before {
            self.restoration = Restoration::default();
        }

        self.state.held_deletions = held;
        self.remove_unheld(desired);
    }

    /// Counts the objects that a user has restored. Once most are back, the rest of `held` is due for deletion.
    fn record_restored(&mut self, count: usize, held: &BTreeSet<ObjectKey>) {
        self.restoration.restored += count;
        let is_rest_minor =
            held.len() < self.restoration.restored && !self.is_mass_deletion(held, &BTreeSet::new());
        self.restoration.ends_at = is_rest_minor.then_some(self.sets.now + RESTORE_GAP_MS);
    }

    /// Adds the objects and the burst to `held` if they amount to a mass deletion. Otherwise the objects join the burst.
    fn hold_or_add_to_burst(
        &mut self,
        newly_absent: BTreeSet<ObjectKey>,
        held: &mut BTreeSet<ObjectKey>,
        desired: &Desired,
    ) {
        let now = self.sets.now;
        self.burst.deleted.retain(|deleted| {
            !desired.may_contain(&deleted.key) && (deleted.passes_traffic() || deleted.is_recent(now))
        });
        let recent = self.burst.deleted.iter().filter(|deleted| deleted.is_recent(now));
        let together = recent.map(|deleted| &deleted.key).chain(&newly_absent).cloned().collect();

        let is_still_held = self.burst.is_held && !held.is_empty();
        self.burst.is_held = is_still_held || self.is_mass_deletion(&together, held);
        self.burst.ends_at = now + BURST_GAP_MS;
        if self.burst.is_held {
            held.extend(newly_absent);
            held.extend(self.restore_burst());
        } else {
            self.add_to_burst(newly_absent);
        }
    }

    fn add_to_burst(&mut self, keys: BTreeSet<ObjectKey>) {
        for key in keys {
            if let Some(entry) = self.state.entries.get(&key) {
                self.burst.deleted.push(Deleted { key, entry: entry.clone(), at: self.sets.now });
            }
        }
    }

    /// Returns those of the deletions that the guard may not hold in a cluster.
    ///
    /// A filter that only passes traffic is never held. The held Drop rules would then take that traffic, so the other objects go
    /// with it, unless that would open the ports behind an allow-list.
    fn released_in_cluster(&self, held: &BTreeSet<ObjectKey>, desired: &Desired) -> BTreeSet<ObjectKey> {
        let entries = &self.state.entries;
        let can_report = entries.iter().any(|(key, entry)| !entry.generated && desired.may_contain(key));
        if !can_report {
            return held.clone();
        }

        let filters_of = |key: &ObjectKey| entries.get(key).into_iter().flat_map(IndexEntry::filters);
        let (allow_lists, others): (BTreeSet<_>, BTreeSet<_>) =
            held.iter().cloned().partition(|key| filters_of(key).any(is_allow_list));
        let only_passing: BTreeSet<_> =
            others.into_iter().filter(|key| filters_of(key).any(passes_traffic)).collect();
        if allow_lists.is_empty() && !only_passing.is_empty() { held.clone() } else { only_passing }
    }

    /// Returns the deleted objects that stay active until a user acts: the guard holds them, or their removal is halted or paused.
    pub fn blocked_deletions(&self) -> impl Iterator<Item = &ObjectKey> {
        let is_halted = |entry: &IndexEntry| {
            let phase = entry.rollout.as_ref().map(|rollout| &rollout.progress.phase);
            entry.deleted && matches!(phase, Some(Phase::Halted(_) | Phase::Paused))
        };
        self.state
            .entries
            .iter()
            .filter(move |(key, entry)| self.has_vanished(key) || is_halted(entry))
            .map(|(key, _)| key)
    }

    /// Whether `absent` is most of the objects, or most of the policies among them.
    fn is_mass_deletion(&self, absent: &BTreeSet<ObjectKey>, held: &BTreeSet<ObjectKey>) -> bool {
        let user_written =
            self.state.entries.iter().filter(|(key, entry)| !entry.generated && !held.contains(key));
        let objects: BTreeSet<&ObjectKey> = user_written.map(|(key, _)| key).chain(absent).collect();
        let policies: BTreeSet<&ObjectKey> =
            objects.iter().copied().filter(|key| key.kind.guards_mass_deletion()).collect();

        let is_mostly_absent = |keys: &BTreeSet<&ObjectKey>| {
            let absent_count = keys.iter().filter(|key| absent.contains(key)).count();
            keys.len() >= MIN_GUARDED_OBJECTS && absent_count * 2 > keys.len()
        };
        is_mostly_absent(&objects) || is_mostly_absent(&policies)
    }

    /// Puts the objects of the burst back into the index, and returns their keys.
    fn restore_burst(&mut self) -> Vec<ObjectKey> {
        let mut restored = Vec::new();
        for Deleted { key, entry, .. } in std::mem::take(&mut self.burst.deleted) {
            self.state.take_deleted(&key);
            self.state.entries.insert(key.clone(), entry);
            restored.push(key);
        }
        restored
    }

    /// Removes the absent objects that are neither held nor stand-ins. A filter with a rollout remains until the last wave.
    fn remove_unheld(&mut self, desired: &Desired) {
        let mut held = self.state.held_deletions.clone();
        held.extend(self.stand_ins().keys().cloned());
        self.state.retain(|key, entry| {
            entry.deleted = !desired.may_contain(key) && !held.contains(key);
            !entry.deleted || key.kind.is_referenced_by_filters() || entry.leaves_in_waves()
        });
        self.remove_unused_sets();
    }

    /// Removes the deleted sets that no filter uses. A used set remains, because its removal would change what the filter does.
    pub(super) fn remove_unused_sets(&mut self) {
        let mut used = sets::in_use(&self.state.entries);
        used.extend(self.burst.sets().cloned());
        used.extend(self.state.kept_filters.iter().flat_map(Filter::sets).cloned());
        self.state.retain(|key, entry| {
            !entry.deleted || !key.kind.is_referenced_by_filters() || used.contains(&key.name)
        });
    }
}

/// Whether the guard may hold the deletion of this object.
fn is_guarded(guard: &DeletionGuard, desired: &Desired, key: &ObjectKey) -> bool {
    let exposes_cluster = desired.nodes.is_some() && key.kind == Kind::XdpLoadBalancer;
    guard.enabled && !exposes_cluster && !guard.confirmed.contains(&key.to_string())
}

/// Whether the filter lets any packet skip the filters after it.
fn passes_traffic(filter: &Filter) -> bool {
    let mut actions = filter.rules.iter().map(|rule| &rule.action).chain([&filter.default_action]);
    filter.allow_established || actions.any(|action| matches!(action, Action::Pass | Action::Redirect(_)))
}

/// Whether the filter drops packets by default, or has both Drop rules and exceptions to them.
fn is_allow_list(filter: &Filter) -> bool {
    let has_drop_rule = filter.rules.iter().any(|rule| rule.action.drops());
    filter.default_action.drops() || (has_drop_rule && passes_traffic(filter))
}
