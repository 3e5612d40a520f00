//! The database file, with typed records under fixed names and atomic updates.

use std::fs;
use std::marker::PhantomData;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use redb::{
    Builder, Database, ReadableDatabase, ReadableTable, TableDefinition, TableError, WriteTransaction,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::store::error::{Error, Result};

/// The name of the database in the state directory.
pub const FILE: &str = "agent.redb";
const RECORDS: TableDefinition<&str, &[u8]> = TableDefinition::new("records");
/// Plans take at most a few megabytes, so redb's default of 1 GiB is too large.
const CACHE_BYTES: usize = 4 << 20;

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

/// One agent's state. Every write is on disk when it returns.
pub struct Store {
    path: PathBuf,
    /// `None` while the database is being reopened, or after reopening failed.
    database: Mutex<Option<Database>>,
}

impl Store {
    /// Opens `agent.redb` in `dir`. If they are missing, creates them with modes 0600 and 0700, because the
    /// file holds a private key. Verifies the whole file and rejects it if it is corrupt.
    pub fn open(dir: &Path) -> Result<Store> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .map_err(|source| Error::io(dir.to_owned(), source))?;
        let path = dir.join(FILE);
        let database = open(&path)?;
        Ok(Store { path, database: Mutex::new(Some(database)) })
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

    /// Runs `work`, reopening the database if necessary. After an I/O error such as a full disk, redb fails
    /// every operation until it is reopened.
    pub(crate) fn with<T>(&self, work: impl Fn(&Database) -> Result<T>) -> Result<T> {
        let mut slot = self.lock();
        if let Some(database) = slot.as_ref() {
            match work(database) {
                Err(error) if error.is_stale() => {}
                result => return result,
            }
        }
        *slot = None;
        let database = slot.insert(open(&self.path)?);
        work(database)
    }

    /// Ignores poisoning, because a panic discards the uncommitted transaction and leaves the database
    /// consistent.
    fn lock(&self) -> MutexGuard<'_, Option<Database>> {
        self.database.lock().unwrap_or_else(PoisonError::into_inner)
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

fn open(path: &Path) -> Result<Database> {
    // Create the file first, because redb would make it readable by other users.
    fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(path)
        .map_err(|source| Error::io(path.to_owned(), source))?;
    let create = || Builder::new().set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true).create(path);
    // redb asserts on some kinds of damage instead of returning an error.
    std::panic::catch_unwind(create)
        .map_err(|_| Error::Corrupt { path: path.to_owned(), detail: "its structure is invalid".to_owned() })?
        .map_err(|error| Error::of(path, error))
}
