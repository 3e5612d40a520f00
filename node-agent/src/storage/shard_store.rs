//! Persists the address set shards that the client fetches, and deletes unused ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use sluice_client::ShardStore;
use sluice_plan::Hash;

use crate::store::{SETS, Store};

pub struct DiskShardStore {
    store: Arc<Store>,
    /// The shards of the update that is being fetched.
    pending: Mutex<BTreeSet<Hash>>,
}

impl DiskShardStore {
    pub fn new(store: Arc<Store>) -> DiskShardStore {
        DiskShardStore { store, pending: Mutex::default() }
    }

    /// Deletes the shards that are neither in `used` nor part of the pending update.
    pub fn retain(&self, used: BTreeSet<Hash>) {
        let pending = self.lock();
        let kept = pending.union(&used).copied().collect();
        if let Err(error) = self.store.retain_shards(&kept) {
            tracing::warn!(%error, "cannot delete unused address set shards from disk");
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<Hash>> {
        // No code that can panic runs under the lock.
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ShardStore for DiskShardStore {
    fn missing(&self, shards: &[Hash]) -> Result<Vec<Hash>, String> {
        let mut pending = self.lock();
        *pending = shards.iter().copied().collect();
        self.store.missing_shards(shards).map_err(|error| error.to_string())
    }

    fn manifest(&self, set: Hash) -> Result<Option<Vec<u8>>, String> {
        let sets = self.store.get(SETS).map_err(|error| error.to_string())?;
        Ok(sets.into_iter().flat_map(BTreeMap::into_values).find(|bytes| Hash::of(bytes) == set))
    }

    fn put(&self, shards: &[(Hash, Bytes)]) -> Result<(), String> {
        self.store.put_shards(shards).map_err(|error| error.to_string())
    }
}
