//! The revision history of each filter that has a rollout.
//!
//! A revision holds the spec as it was written, and is committed together with the first plans that contain it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use sluice_index::{Index, IndexEntry, Object, ObjectKey};
use sluice_raft::{Bytes, State};

/// The limit for each filter.
const MAX_REVISIONS: usize = 10;
const PREFIX: &str = "revision/";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Revision {
    pub generation: i64,
    /// The time of its first plan, in Unix milliseconds.
    pub at: i64,
    pub spec: Value,
}

/// Returns the revisions that are rolling out and are not committed yet.
pub fn new(index: &Index, committed: &State, now: i64) -> BTreeMap<String, Bytes> {
    let mut blobs = BTreeMap::new();
    for (key, entry) in &index.state().entries {
        let Some(generation) = entry.rollout.as_ref().and_then(|rollout| rollout.target) else { continue };
        // The padding makes the keys sort by generation.
        let blob_key = format!("{PREFIX}{}/{generation:020}", entry.uid);
        if committed.blobs.contains_key(&blob_key) {
            continue;
        }
        if let Some(revision) = revision(index, key, entry, now) {
            let encoded = serde_json::to_vec(&revision).expect("a spec has string keys only");
            blobs.insert(blob_key, Bytes::from(encoded));
        }
    }
    blobs
}

/// Returns the keys of the revisions that exceed the limit, or whose filter was deleted.
pub fn outdated(index: &Index, committed: &State) -> Vec<String> {
    let uids: BTreeSet<&str> = index.state().entries.values().map(|entry| entry.uid.as_str()).collect();
    let mut by_uid: BTreeMap<&str, Vec<&String>> = BTreeMap::new();
    for (key, _) in beginning_with(committed, PREFIX) {
        if let Some((uid, _)) = key[PREFIX.len()..].rsplit_once('/') {
            by_uid.entry(uid).or_default().push(key);
        }
    }
    let outdated = by_uid.into_iter().flat_map(|(uid, keys)| {
        let kept = if uids.contains(uid) { MAX_REVISIONS } else { 0 };
        let count = keys.len().saturating_sub(kept);
        keys.into_iter().take(count).cloned()
    });
    outdated.collect()
}

/// Returns a filter's revisions, the oldest first.
pub fn of(committed: &State, uid: &str) -> Vec<Revision> {
    let prefix = format!("{PREFIX}{uid}/");
    let of_filter = beginning_with(committed, &prefix);
    of_filter.filter_map(|(_, bytes)| serde_json::from_slice(bytes).ok()).collect()
}

fn beginning_with<'a>(
    committed: &'a State,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a String, &'a Bytes)> {
    committed.blobs.range(prefix.to_owned()..).take_while(move |(key, _)| key.starts_with(prefix))
}

fn revision(index: &Index, key: &ObjectKey, entry: &IndexEntry, at: i64) -> Option<Revision> {
    let generation = entry.rollout.as_ref()?.target?;
    let Object::Filter(filter) = index.object(key)? else { return None };
    // The source may already hold a later version that was rejected.
    if entry.generation != generation || !entry.errors.is_empty() {
        return None;
    }
    let spec = serde_json::to_value(&filter.spec).expect("a spec has string keys only");
    Some(Revision { generation, at, spec })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;
    use sluice_crds::Kind;
    use sluice_index::{Desired, Monotonic};

    use super::*;

    fn save(index: &mut Index, generation: i64, cidr: &str) {
        let object = json!({
            "apiVersion": "sluice.dev/v1alpha1", "kind": "XdpFilter",
            "metadata": {"name": "edge", "uid": "u", "generation": generation},
            "spec": {
                "interfaces": {"names": ["eth0"]}, "rollout": {},
                "rules": [{"name": "bad", "action": "Drop", "match": {"sources": {"cidrs": [cidr]}}}],
            },
        });
        let filter = serde_json::from_value(object).expect("a filter");
        let objects =
            [(ObjectKey::new(Kind::XdpFilter, "", "edge"), Arc::new(Object::Filter(filter)))].into();
        index.update(Arc::new(Desired { synced: true, objects, ..Desired::default() }));
        index.begin_rollouts(Monotonic(0));
    }

    fn keep(index: &Index, committed: &mut State, now: i64) {
        for (key, bytes) in new(index, committed, now) {
            committed.blobs.insert_mut(key, bytes);
        }
        outdated(index, committed).iter().for_each(|key| _ = committed.blobs.remove_mut(key));
    }

    #[test]
    fn the_last_ten_revisions_are_retained_until_the_filter_is_deleted() {
        let (mut index, mut committed) = (Index::default(), State::default());
        for generation in 1..=12 {
            save(&mut index, generation, &format!("192.0.2.{generation}/32"));
            keep(&index, &mut committed, generation);
            keep(&index, &mut committed, 100);
        }
        save(&mut index, 13, "192.0.2.1/24");
        keep(&index, &mut committed, 13);
        let kept = of(&committed, "u");
        let found: Vec<(i64, i64)> = kept.iter().map(|one| (one.generation, one.at)).collect();
        assert_eq!(found, (3..=12).map(|generation| (generation, generation)).collect::<Vec<_>>());
        assert_eq!(kept[9].spec["rules"][0]["match"]["sources"]["cidrs"][0], "192.0.2.12/32");
        keep(&Index::default(), &mut committed, 14);
        assert!(of(&committed, "u").is_empty());
    }
}
