//! Fetches, verifies and stores the address set shards that an update needs and the node lacks.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use sluice_address_set::Manifest;
use sluice_plan::Hash;
use sluice_proto::{SET, spliced, v1};
use tokio::task::spawn_blocking;

use crate::{ShardStore, Update, UpdateError};

/// Shards whose hashes have been verified.
pub(crate) type Shards = Vec<(Hash, Bytes)>;

/// The progress of fetching an update's shards.
pub(crate) enum ShardFetch {
    /// All shards are stored.
    Done(Update),
    Pending(PendingUpdate),
}

/// A verified update that still lacks shards.
pub(crate) struct PendingUpdate {
    update: Update,
    missing: BTreeSet<Hash>,
    has_requested: bool,
}

impl ShardFetch {
    /// Finds the shards that the update needs and the store lacks. `sent` is the message from which `update` was verified.
    pub async fn begin(
        update: Update,
        sent: &v1::Update,
        shard_store: &Arc<dyn ShardStore>,
    ) -> Result<ShardFetch, UpdateError> {
        let mut keys = update.set.iter().map(|(key, ..)| key).chain(&update.removed);
        if !keys.any(|key| key.starts_with(SET)) {
            return Ok(ShardFetch::Done(update));
        }
        let changes = sent.set.iter().map(|resource| resource.change.clone()).collect();
        with_store(shard_store, move |shard_store| {
            PendingUpdate::new(update, changes, shard_store).map(PendingUpdate::settle)
        })
        .await
    }
}

impl PendingUpdate {
    /// `changes` holds the delta of each resource that was sent as one. The shards in the deltas are stored.
    fn new(
        mut update: Update,
        changes: Vec<Option<v1::SetChange>>,
        shard_store: &dyn ShardStore,
    ) -> Result<PendingUpdate, UpdateError> {
        let mut needed = Vec::new();
        let mut included = Shards::new();
        for ((key, hash, bytes), change) in update.set.iter_mut().zip(changes) {
            if let Some(change) = change {
                *bytes = apply_delta(key, *hash, &change, shard_store)?;
                included.extend(change.shards.into_iter().map(|shard| (Hash::of(&shard), shard)));
            } else if key.starts_with(SET) {
                let manifest = Manifest::decode(bytes)
                    .map_err(|problem| UpdateError::Set { key: key.clone(), problem })?;
                needed.extend(manifest.shards);
            }
        }
        needed.extend(included.iter().map(|(hash, _)| *hash));

        let missing = shard_store.missing(&needed).map_err(UpdateError::NotPersisted)?;
        let mut pending =
            PendingUpdate { update, missing: missing.into_iter().collect(), has_requested: false };
        // Keep only the included shards that the store lacks. They need no request.
        included.retain(|(hash, _)| pending.missing.remove(hash));
        // If storing fails, request these shards like any other missing ones.
        if !included.is_empty() && shard_store.put(&included).is_err() {
            pending.missing.extend(included.iter().map(|(hash, _)| *hash));
        }
        Ok(pending)
    }

    /// Returns the hashes to request on the first call, and `None` afterwards.
    pub fn first_request(&mut self) -> Option<Vec<Vec<u8>>> {
        if self.has_requested {
            return None;
        }
        self.has_requested = true;
        Some(self.missing.iter().map(|hash| hash.0.to_vec()).collect())
    }

    /// Verifies the shards, and returns those that were missing. They no longer count as missing.
    pub fn receive(&mut self, shards: v1::Shards) -> Result<Shards, UpdateError> {
        let shards = shards.shards.into_iter().map(verified).collect::<Result<Vec<_>, _>>()?;
        Ok(shards.into_iter().filter(|(hash, _)| self.missing.remove(hash)).collect())
    }

    /// Ends the fetch if no shard is missing. Call this after storing the shards from `receive`.
    pub fn settle(self) -> ShardFetch {
        if self.missing.is_empty() { ShardFetch::Done(self.update) } else { ShardFetch::Pending(self) }
    }
}

pub(crate) async fn persist(shards: Shards, shard_store: &Arc<dyn ShardStore>) -> Result<(), UpdateError> {
    with_store(shard_store, move |shard_store| shard_store.put(&shards).map_err(UpdateError::NotPersisted))
        .await
}

/// Applies a delta to the active manifest, and checks that the result has `hash`.
fn apply_delta(
    key: &str,
    hash: Hash,
    change: &v1::SetChange,
    shard_store: &dyn ShardStore,
) -> Result<Bytes, UpdateError> {
    let from = Hash::from_slice(&change.from).unwrap_or_default();
    let before = shard_store.manifest(from).map_err(UpdateError::NotPersisted)?;
    let before = before.ok_or_else(|| UpdateError::Unfollowed { key: key.to_owned() })?;
    match spliced(&before, &change.splices) {
        Some(after) if Hash::of(&after) == hash => Ok(Bytes::from(after)),
        _ => Err(UpdateError::Altered { key: key.to_owned() }),
    }
}

fn verified(shard: v1::Shard) -> Result<(Hash, Bytes), UpdateError> {
    let hash = Hash::of(&shard.bytes);
    if shard.hash == hash.0 { Ok((hash, shard.bytes)) } else { Err(UpdateError::AlteredShard(hash)) }
}

/// Runs disk I/O on a blocking thread.
async fn with_store<T: Send + 'static>(
    shard_store: &Arc<dyn ShardStore>,
    work: impl FnOnce(&dyn ShardStore) -> Result<T, UpdateError> + Send + 'static,
) -> Result<T, UpdateError> {
    let shard_store = shard_store.clone();
    let done = spawn_blocking(move || work(shard_store.as_ref())).await;
    done.unwrap_or_else(|error| Err(UpdateError::NotPersisted(error.to_string())))
}
