//! Tracks the manifests of a plan's address sets across updates.

use std::collections::{BTreeMap, BTreeSet};

use sluice_address_set::Manifest;
use sluice_client::Update;
use sluice_plan::{Hash, NodePlan};
use sluice_proto::{SET, TIMETABLE};

/// Encoded manifest of each address set and each timetable, by name.
pub type Manifests = BTreeMap<String, Vec<u8>>;

/// Returns the desired manifests after an update, which lists only the changes.
pub fn after(update: &Update, before: &Manifests) -> Manifests {
    let mut manifests = before.clone();
    for name in update.removed.iter().filter_map(|key| key.strip_prefix(SET)) {
        manifests.remove(name);
    }
    for (key, _, bytes) in &update.set {
        if let Some(name) = key.strip_prefix(SET) {
            manifests.insert(name.to_owned(), bytes.to_vec());
        }
    }
    manifests
}

/// Keeps the sets that the plan names, and their timetables. An update to a node that reported no resources lists no removals.
pub fn of_plan(mut manifests: Manifests, plan: &NodePlan) -> Manifests {
    manifests.retain(|name, _| {
        let set_name = name.trim_suffix(TIMETABLE);
        plan.sets.iter().any(|set| set == set_name)
    });
    manifests
}

/// Returns the name and hash of each manifest in `wanted` that is new or differs from `before`.
pub fn changed(wanted: &Manifests, before: &Manifests) -> Vec<(String, Hash)> {
    let changed = wanted.iter().filter(|(name, bytes)| before.get(*name) != Some(*bytes));
    changed.map(|(name, bytes)| (name.clone(), Hash::of(bytes))).collect()
}

/// Returns the hashes of all shards that the manifests reference.
pub fn shards(manifests: &Manifests) -> BTreeSet<Hash> {
    let manifests = manifests.values().filter_map(|bytes| Manifest::decode(bytes).ok());
    manifests.flat_map(|manifest| manifest.shards).collect()
}
