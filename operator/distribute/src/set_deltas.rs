//! What changed of address sets, for nodes that have the contents before: worked out once for thousands of streams.

use std::collections::{BTreeMap, BTreeSet};

use sluice_address_set::Manifest;
use sluice_plan::Hash;
use sluice_proto::splices;
use sluice_proto::v1::SetChange;
use sluice_raft::{SetManifest, State};

/// Of new shards: of more, a node is sent those that it asks for.
const MOST: usize = 256 << 10;

/// By the hashes of the contents before and after.
#[derive(Debug, Default)]
pub struct SetDeltaCache(BTreeMap<(Hash, Hash), SetChange>);

impl SetDeltaCache {
    /// Those that lead to what `after` has; `self` are those to what `before` has.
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
