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
    Open(Open),
}

pub(crate) struct Open {
    update: Update,
    missing: BTreeSet<Hash>,
    asked: bool,
}

impl ShardFetch {
    /// `sent` is the message from which `update` was verified.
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
        on(shard_store, move |shard_store| Open::new(update, changes, shard_store).map(Open::settle)).await
    }
}

impl Open {
    /// `changes` holds the delta of each resource that was sent as one. The shards in the deltas are stored.
    fn new(
        mut update: Update,
        changes: Vec<Option<v1::SetChange>>,
        shard_store: &dyn ShardStore,
    ) -> Result<Open, UpdateError> {
        let (mut needed, mut brought) = (Vec::new(), Shards::new());
        for ((key, hash, bytes), change) in update.set.iter_mut().zip(changes) {
            if let Some(change) = change {
                *bytes = followed(key, *hash, &change, shard_store)?;
                brought.extend(change.shards.into_iter().map(|shard| (Hash::of(&shard), shard)));
            } else if key.starts_with(SET) {
                let manifest = Manifest::decode(bytes);
                needed.extend(
                    manifest.map_err(|problem| UpdateError::Set { key: key.clone(), problem })?.shards,
                );
            }
        }
        needed.extend(brought.iter().map(|(hash, _)| *hash));
        let missing = shard_store.missing(&needed).map_err(UpdateError::NotPersisted)?;
        let mut open = Open { update, missing: missing.into_iter().collect(), asked: false };
        brought.retain(|(hash, _)| open.missing.remove(hash));
        // If the disk is full, request these shards like any other missing ones, so that the usual retry applies.
        if !brought.is_empty() && shard_store.put(&brought).is_err() {
            open.missing.extend(brought.iter().map(|(hash, _)| *hash));
        }
        Ok(open)
    }

    /// Returns the hashes to request on the first call, and `None` afterwards.
    pub fn ask(&mut self) -> Option<Vec<Vec<u8>>> {
        let asked = std::mem::replace(&mut self.asked, true);
        (!asked).then(|| self.missing.iter().map(|hash| hash.0.to_vec()).collect())
    }

    /// Verifies the shards and returns those that were missing.
    pub fn take(&mut self, shards: v1::Shards) -> Result<Shards, UpdateError> {
        let shards = shards.shards.into_iter().map(verified).collect::<Result<Vec<_>, _>>()?;
        Ok(shards.into_iter().filter(|(hash, _)| self.missing.remove(hash)).collect())
    }

    /// Call this after storing the shards from `take`.
    pub fn settle(self) -> ShardFetch {
        if self.missing.is_empty() { ShardFetch::Done(self.update) } else { ShardFetch::Open(self) }
    }
}

pub(crate) async fn keep(shards: Shards, shard_store: &Arc<dyn ShardStore>) -> Result<(), UpdateError> {
    on(shard_store, move |shard_store| shard_store.put(&shards).map_err(UpdateError::NotPersisted)).await
}

/// Applies a delta to the active manifest, and checks that the result has `hash`.
fn followed(
    key: &str,
    hash: Hash,
    change: &v1::SetChange,
    shard_store: &dyn ShardStore,
) -> Result<Bytes, UpdateError> {
    let from = Hash::from_slice(&change.from).unwrap_or_default();
    let before = shard_store.manifest(from).map_err(UpdateError::NotPersisted)?;
    let before = before.ok_or_else(|| UpdateError::Unfollowed { key: key.to_owned() })?;
    let after = spliced(&before, &change.splices).filter(|after| Hash::of(after) == hash);
    after.map(Bytes::from).ok_or_else(|| UpdateError::Altered { key: key.to_owned() })
}

fn verified(shard: v1::Shard) -> Result<(Hash, Bytes), UpdateError> {
    let hash = Hash::of(&shard.bytes);
    if shard.hash == hash.0 { Ok((hash, shard.bytes)) } else { Err(UpdateError::AlteredShard(hash)) }
}

/// Runs disk I/O on a blocking thread.
async fn on<T: Send + 'static>(
    shard_store: &Arc<dyn ShardStore>,
    work: impl FnOnce(&dyn ShardStore) -> Result<T, UpdateError> + Send + 'static,
) -> Result<T, UpdateError> {
    let shard_store = shard_store.clone();
    let done = spawn_blocking(move || work(shard_store.as_ref())).await;
    done.unwrap_or_else(|error| Err(UpdateError::NotPersisted(error.to_string())))
}
