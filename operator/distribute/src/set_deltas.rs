//! Deltas of address sets for nodes that have the previous contents. Each delta is computed once for all streams.

use std::collections::{BTreeMap, BTreeSet};

use sluice_address_set::Manifest;
use sluice_plan::Hash;
use sluice_proto::splices;
use sluice_proto::v1::SetChange;
use sluice_raft::{SetManifest, State};

/// The limit on the new shards in a delta, in bytes. Above it, the node gets the manifest and requests shards.
const MAX_DELTA_BYTES: usize = 256 << 10;

/// Deltas keyed by the hashes of the old and the new contents.
#[derive(Debug, Default)]
pub struct SetDeltaCache(BTreeMap<(Hash, Hash), SetChange>);

impl SetDeltaCache {
    /// Returns the deltas that lead to the sets of `after`. `self` holds those that lead to the sets of `before`.
    pub fn next(&self, before: &State, after: &State) -> SetDeltaCache {
        let is_current = |hash: &Hash| after.sets.values().any(|set| set.hash == *hash);
        let mut changes = BTreeMap::new();
        for (&(from, to), change) in &self.0 {
            if is_current(&to) {
                changes.insert((from, to), change.clone());
            }
        }
        for (name, to) in after.sets.iter() {
            if let Some(from) = before.sets.get(name)
                && from.hash != to.hash
                && let Some(change) = delta(from, to, after)
            {
                changes.insert((from.hash, to.hash), change);
            }
        }
        SetDeltaCache(changes)
    }

    pub fn get(&self, from: Hash, to: Hash) -> Option<&SetChange> {
        self.0.get(&(from, to))
    }
}

/// Returns `None` if a manifest or a shard is unavailable, or the delta would be too large.
fn delta(from: &SetManifest, to: &SetManifest, state: &State) -> Option<SetChange> {
    let before = Manifest::decode(&from.bytes).ok()?;
    let after = Manifest::decode(&to.bytes).ok()?;
    let old_hashes: BTreeSet<Hash> = before.shards.into_iter().collect();
    let new_hashes = after.shards.into_iter().filter(|hash| !old_hashes.contains(hash));
    let shards = new_hashes.map(|hash| state.shard(hash).cloned()).collect::<Option<Vec<_>>>()?;
    if shards.iter().map(|shard| shard.len()).sum::<usize>() > MAX_DELTA_BYTES {
        return None;
    }
    Some(SetChange { from: from.hash.0.to_vec(), splices: splices(&from.bytes, &to.bytes), shards })
}
