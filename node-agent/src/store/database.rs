//! The database file, with typed records under fixed names and atomic updates.

use std::fs::{File, TryLockError};
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition, TableError, WriteTransaction};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::store::backing::{Backing, create_directory};
use crate::store::error::{Error, Result};

/// The name of the database in the state directory.
pub const FILE: &str = "agent.redb";
pub(super) const RECORDS: TableDefinition<&str, &[u8]> = TableDefinition::new("records");

/// Name and type of one record.
pub struct Key<T> {
    name: &'static str,
    record_type: PhantomData<fn() -> T>,
}

impl<T> Key<T> {
    pub const fn new(name: &'static str) -> Key<T> {
        Key { name, record_type: PhantomData }
    }
}

/// One agent's state. Every write is on disk when it returns, unless the store has a [fault](Store::fault).
pub struct Store {
    path: PathBuf,
    backing: Mutex<Backing>,
    /// Keeps other agents out while the file is closed.
    _directory_lock: Option<File>,
}

impl Store {
    /// Opens `agent.redb` in `dir`, or creates it. Rejects a file that is corrupt or not writable.
    pub fn open(dir: &Path) -> Result<Store> {
        Store::open_with(dir, Backing::open)
    }

    pub(super) fn open_with(dir: &Path, open: impl FnOnce(&Path) -> Result<Backing>) -> Result<Store> {
        let path = dir.join(FILE);
        // Opening the file reports a directory that cannot be created.
        let directory = create_directory(dir).and_then(|()| File::open(dir)).ok();
        if let Some(directory) = &directory
            && let Err(TryLockError::WouldBlock) = directory.try_lock()
        {
            return Err(Error::InUse { path });
        }
        let backing = Mutex::new(open(&path)?);
        Ok(Store { path, backing, _directory_lock: directory })
    }

    /// Returns why the state is only in memory, or `None` if it is on disk.
    pub fn fault(&self) -> Option<String> {
        match &*self.lock() {
            Backing::File(_) => None,
            Backing::Memory { fault, .. } => Some(fault.clone()),
        }
    }

    /// Writes the state to disk, if it is only in memory.
    pub fn save(&self) -> Result<()> {
        self.lock().save(&self.path)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns `None` if the record is missing, and [`Error::Corrupt`] if it does not decode.
    pub fn get<T: DeserializeOwned>(&self, key: Key<T>) -> Result<Option<T>> {
        let Some(bytes) = self.with(|database| self.read(database, key.name))? else { return Ok(None) };
        let record = postcard::from_bytes(&bytes).map_err(|error| Error::Corrupt {
            path: self.path.clone(),
            detail: format!("record {}: {error}", key.name),
        })?;
        Ok(Some(record))
    }

    pub fn put<T: Serialize>(&self, key: Key<T>, value: &T) -> Result<()> {
        self.update(|update| update.put(&key, value))
    }

    pub fn remove<T>(&self, key: Key<T>) -> Result<()> {
        self.update(|update| update.remove(&key))
    }

    /// Applies all changes atomically, even if the agent crashes.
    pub fn update(&self, change: impl Fn(&mut Update<'_>) -> Result<()>) -> Result<()> {
        self.with(|database| {
            let transaction = database.begin_write().map_err(|error| self.error(error))?;
            change(&mut Update { transaction: &transaction, path: &self.path })?;
            transaction.commit().map_err(|error| self.error(error))
        })
    }

    fn read(&self, database: &Database, name: &str) -> Result<Option<Vec<u8>>> {
        let transaction = database.begin_read().map_err(|error| self.error(error))?;
        let table = match transaction.open_table(RECORDS) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(None),
            other => other.map_err(|error| self.error(error))?,
        };
        let record = table.get(name).map_err(|error| self.error(error))?;
        Ok(record.map(|bytes| bytes.value().to_vec()))
    }

    /// Runs `work`. If the file fails, moves the database to memory and runs `work` there.
    pub(crate) fn with<T>(&self, work: impl Fn(&Database) -> Result<T>) -> Result<T> {
        let mut backing = self.lock();
        match work(backing.database()) {
            Err(fault) if fault.is_of_disk() && matches!(*backing, Backing::File(_)) => {
                *backing = Backing::in_memory(&self.path, &fault)?;
                work(backing.database())
            }
            result => result,
        }
    }

    /// Ignores poisoning, because a panic discards the uncommitted transaction and leaves the database
    /// consistent.
    fn lock(&self) -> MutexGuard<'_, Backing> {
        self.backing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn error(&self, error: impl Into<redb::Error>) -> Error {
        Error::of(&self.path, error)
    }
}

/// Changes that take effect together.
pub struct Update<'a> {
    transaction: &'a WriteTransaction,
    path: &'a Path,
}

impl Update<'_> {
    pub fn put<T: Serialize>(&mut self, key: &Key<T>, value: &T) -> Result<()> {
        let bytes = postcard::to_vec(value).expect("plain data into a growing buffer always encodes");
        let mut table = self.transaction.open_table(RECORDS).map_err(|error| Error::of(self.path, error))?;
        table.insert(key.name, bytes.as_slice()).map_err(|error| Error::of(self.path, error))?;
        Ok(())
    }

    pub fn remove<T>(&mut self, key: &Key<T>) -> Result<()> {
        let mut table = self.transaction.open_table(RECORDS).map_err(|error| Error::of(self.path, error))?;
        table.remove(key.name).map_err(|error| Error::of(self.path, error))?;
        Ok(())
    }
}
