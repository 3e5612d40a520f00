//! Shards of address sets, by the hash of their bytes.

use std::collections::BTreeSet;

use bytes::Bytes;
use redb::{ReadOnlyTable, ReadableDatabase, ReadableTable, TableDefinition, TableError};
use sluice_plan::Hash;

use crate::store::database::Store;
use crate::store::error::Result;

pub(super) const SHARDS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("shards");

impl Store {
    /// Returns the hashes of the shards that are not stored.
    pub fn missing_shards(&self, hashes: &[Hash]) -> Result<Vec<Hash>> {
        let stored = self.read_shards(hashes, |_| ())?;
        let missing = hashes.iter().zip(stored).filter(|(_, shard)| shard.is_none());
        Ok(missing.map(|(hash, _)| *hash).collect())
    }

    /// Returns the shards in the order of `hashes`, with `None` for a missing one.
    pub fn shards(&self, hashes: &[Hash]) -> Result<Vec<Option<Bytes>>> {
        self.read_shards(hashes, Bytes::copy_from_slice)
    }

    pub fn put_shards(&self, shards: &[(Hash, Bytes)]) -> Result<()> {
        self.with(|database| {
            let transaction = database.begin_write().map_err(|error| self.error(error))?;
            {
                let mut table = transaction.open_table(SHARDS).map_err(|error| self.error(error))?;
                for (hash, bytes) in shards {
                    table.insert(hash.0.as_slice(), &**bytes).map_err(|error| self.error(error))?;
                }
            }
            transaction.commit().map_err(|error| self.error(error))
        })
    }

    /// Deletes all shards that are not in `used`.
    pub fn retain_shards(&self, used: &BTreeSet<Hash>) -> Result<()> {
        let is_used = |hash: &[u8]| Hash::from_slice(hash).is_some_and(|hash| used.contains(&hash));
        self.with(|database| {
            let transaction = database.begin_write().map_err(|error| self.error(error))?;
            {
                let mut table = transaction.open_table(SHARDS).map_err(|error| self.error(error))?;
                table.retain(|hash, _| is_used(hash)).map_err(|error| self.error(error))?;
            }
            transaction.commit().map_err(|error| self.error(error))
        })
    }

    fn read_shards<T>(&self, hashes: &[Hash], convert: impl Fn(&[u8]) -> T) -> Result<Vec<Option<T>>> {
        self.with(|database| {
            let table = self.open_shards(database)?;
            let mut shards = Vec::with_capacity(hashes.len());
            for hash in hashes {
                let shard = match &table {
                    Some(table) => table.get(hash.0.as_slice()).map_err(|error| self.error(error))?,
                    None => None,
                };
                shards.push(shard.map(|bytes| convert(bytes.value())));
            }
            Ok(shards)
        })
    }

    /// Returns `None` if the table has not been created yet.
    fn open_shards(
        &self,
        database: &redb::Database,
    ) -> Result<Option<ReadOnlyTable<&'static [u8], &'static [u8]>>> {
        let transaction = database.begin_read().map_err(|error| self.error(error))?;
        match transaction.open_table(SHARDS) {
            Err(TableError::TableDoesNotExist(_)) => Ok(None),
            opened => opened.map(Some).map_err(|error| self.error(error)),
        }
    }
}
