//! Keeps a deleted policy until its replacement works, so that a rename with a typo opens no node.
//!
//! Nothing extra is stored. A new leader finds the same pairs among the stored entries.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use sluice_crds::XdpLoadBalancer;
use sluice_policy::Balancer;

use super::Index;
use super::renames::resemblance;
use crate::desired::{Desired, Object, ObjectKey};
use crate::entry::{IndexEntry, Policy};

#[derive(Debug, Default)]
pub(super) struct StandIns {
    /// The replacement of each deleted object that stays.
    waiting: BTreeMap<ObjectKey, ObjectKey>,
    /// The uid and generation of the objects that need no stand-in.
    working: BTreeSet<(String, i64)>,
}

impl Index {
    /// Returns the deleted objects that stay active, each with the replacement that it waits for.
    pub fn stand_ins(&self) -> &BTreeMap<ObjectKey, ObjectKey> {
        &self.stand_ins.waiting
    }

    /// Records the uid and generation of each policy that works. Returns true if that completes a deletion.
    pub fn set_working(&mut self, working: BTreeSet<(String, i64)>) -> bool {
        let waiting_before = self.stand_ins.waiting.len();
        let has_changed = working != self.stand_ins.working;
        self.stand_ins.working = working;
        if has_changed && waiting_before > 0 {
            self.apply_deletions(&self.desired.clone());
        }
        self.stand_ins.waiting.len() < waiting_before
    }

    /// Completes the deletions without waiting. Returns true if there were any.
    pub(super) fn release_stand_ins(&mut self) -> bool {
        // Treat every object as working for one call, so that no deletion has a replacement to wait for.
        let all_versions = self.state.entries.values().map(version).collect();
        let working = std::mem::take(&mut self.stand_ins.working);
        let has_released = self.set_working(all_versions);
        self.stand_ins.working = working;
        has_released
    }

    /// Marks each deleted object that must wait for its replacement as unread in `desired`, so that the index keeps it.
    pub(super) fn keep_stand_ins(&mut self, desired: &mut Cow<Desired>) {
        let mut waiting = BTreeMap::new();
        for (key, entry) in &self.state.entries {
            let is_being_deleted = !entry.deleted
                && !entry.generated
                && !desired.may_contain(key)
                && !self.state.held_deletions.contains(key);
            if is_being_deleted && let Some(replacement) = self.unproven_replacement(entry, desired) {
                waiting.insert(key.clone(), replacement.clone());
            }
        }
        for key in waiting.keys() {
            desired.to_mut().unread.insert(key.clone());
        }
        self.stand_ins.waiting = waiting;
    }

    /// Returns a newer object that replaces `old`, but does not work yet.
    fn unproven_replacement(&self, old: &IndexEntry, desired: &Desired) -> Option<&ObjectKey> {
        let (key, _) = self.state.entries.iter().find(|(key, new)| {
            new.first_seen > old.first_seen
                && desired.objects.get(key).is_some_and(|object| is_risky_rename(old, new, object))
                && !self.stand_ins.working.contains(&version(new))
        })?;
        Some(key)
    }
}

fn version(entry: &IndexEntry) -> (String, i64) {
    (entry.uid.clone(), entry.generation)
}

/// Whether `new` continues `old`, and is invalid or has other interfaces.
///
/// Any other rename replaces the object in one step, so that nodes need no room for both objects.
fn is_risky_rename(old: &IndexEntry, new: &IndexEntry, object: &Object) -> bool {
    match (&old.last_valid, &new.last_valid, object) {
        (Some(Policy::Filter(old)), Some(Policy::Filter(new)), _) => {
            old.interfaces != new.interfaces && resemblance(new, old).is_some()
        }
        (Some(Policy::Filter(old)), None, Object::Filter(new)) => {
            let old_names = old.spec_rules().iter().map(|rule| rule.name.as_str());
            let new_names = new.spec.rules.iter().map(|rule| rule.name.as_str());
            old_names.eq(new_names)
        }
        (Some(Policy::Protection(old)), Some(Policy::Protection(new)), _) => {
            old.interfaces != new.interfaces && old.nodes == new.nodes && old.targets == new.targets
        }
        (Some(Policy::Protection(_)), None, Object::Protection(_)) => true,
        (Some(Policy::Balancer(old)), valid, Object::Balancer(new_object)) if !new.generated => {
            continues(new_object, old)
                && !matches!(valid, Some(Policy::Balancer(new)) if new.interfaces == old.interfaces)
        }
        _ => false,
    }
}

/// Whether both are in one namespace, and share an address and a port.
fn continues(new: &XdpLoadBalancer, old: &Balancer) -> bool {
    let mut addresses = new.spec.addresses.iter().filter_map(|text| text.as_str().parse().ok());
    new.metadata.namespace.as_deref().unwrap_or("default") == old.object.namespace
        && addresses.any(|address| old.addresses.contains(&address))
        && new
            .spec
            .ports
            .iter()
            .any(|new_port| old.ports.iter().any(|old_port| new_port.port == old_port.port))
}
