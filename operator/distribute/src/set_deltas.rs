//! Deltas of address sets for nodes that have the previous contents. Each delta is computed once for all streams.

use std::collections::{BTreeMap, BTreeSet};

use sluice_address_set::Manifest;
use sluice_plan::Hash;
use sluice_proto::splices;
use sluice_proto::v1::SetChange;
use sluice_raft::{SetManifest, State};

/// The limit on the new shards in a delta, in bytes. Above it, the node gets the manifest and requests shards.
const MOST: usize = 256 << 10;

/// Deltas keyed by the hashes of the old and the new contents.
#[derive(Debug, Default)]
pub struct SetDeltaCache(BTreeMap<(Hash, Hash), SetChange>);

impl SetDeltaCache {
    /// Returns the deltas that lead to the sets of `after`. `self` holds those that lead to the sets of `before`.
    pub fn next(&self, before: &State, after: &State) -> SetDeltaCache {
        let is_there = |hash: &Hash| after.sets.values().any(|set| set.hash == *hash);
        let mut changes: BTreeMap<_, _> = self
            .0
            .iter()
            .filter(|((_, to), _)| is_there(to))
            .map(|(key, change)| (*key, change.clone()))
            .collect();
        for (name, to) in after.sets.iter() {
            let from = before.sets.get(name).filter(|from| from.hash != to.hash);
            let change = from.and_then(|from| Some(((from.hash, to.hash), between(from, to, after)?)));
            changes.extend(change);
        }
        SetDeltaCache(changes)
    }

    pub fn get(&self, from: Hash, to: Hash) -> Option<&SetChange> {
        self.0.get(&(from, to))
    }
}

fn between(from: &SetManifest, to: &SetManifest, state: &State) -> Option<SetChange> {
    let [before, after] = [from, to].map(|set| Manifest::decode(&set.bytes).ok());
    let before: BTreeSet<Hash> = before?.shards.into_iter().collect();
    let new = after?.shards.into_iter().filter(|hash| !before.contains(hash));
    let shards = new.map(|hash| state.shard(hash).cloned()).collect::<Option<Vec<_>>>()?;
    let fits = shards.iter().map(|shard| shard.len()).sum::<usize>() <= MOST;
    fits.then(|| SetChange { from: from.hash.0.to_vec(), splices: splices(&from.bytes, &to.bytes), shards })
}
