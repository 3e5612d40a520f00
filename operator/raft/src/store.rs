//! The raft store. The log, vote, state and snapshot share the file `raft.redb`. A single thread writes them in request order,
//! and reads are served from memory.

mod codec;
mod contents;
#[cfg(feature = "simulation")]
pub mod disk;
mod log;
mod machine;
pub(crate) mod snapshot;
mod tables;
mod writer;

#[cfg(test)]
mod suite;

use std::fs::{self, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use redb::{Database, DatabaseError};
use sluice_atomic_file::sync_parent;
use tokio::sync::watch;

pub use log::LogStore;
pub use machine::{BeforePublish, StateMachine};
use tables::Loaded;
pub use writer::Stop;

use crate::config::TypeConfig;
use crate::{Identity, OpenError, State};

/// openraft's handle to a replica that runs on this store.
pub type OpenRaft = openraft::Raft<TypeConfig, StateMachine>;

/// The storage for openraft, and the handles that the rest of the crate needs.
pub struct Store {
    pub log: LogStore,
    pub machine: StateMachine,
    pub state: watch::Receiver<Arc<State>>,
    pub stop: Stop,
    pub identity: Identity,
}

pub const FILE: &str = "raft.redb";
/// The temporary directory in which a new store is created.
const STAGING_DIR: &str = "begun";

pub enum Location<'a> {
    Directory(&'a Path),
    #[cfg(feature = "simulation")]
    Simulated(disk::Disk),
}

/// Loads the store into memory and starts the writer. A file without an identity gets `expected` or a new one.
pub fn open(location: &Location, expected: Option<&Identity>) -> Result<Store, OpenError> {
    let (db, loaded) = read(location, expected)?;
    let (writer, stop) = match location {
        Location::Directory(_) => writer::start(db),
        #[cfg(feature = "simulation")]
        Location::Simulated(disk) => writer::start_simulated(db, disk.clone()),
    };
    let (publish, state) = watch::channel(loaded.machine.state.clone());
    Ok(Store {
        log: LogStore::new(writer.clone(), loaded.log),
        machine: StateMachine::new(writer, loaded.machine, loaded.snapshot, publish),
        state,
        stop,
        identity: loaded.identity,
    })
}

pub fn read(location: &Location, expected: Option<&Identity>) -> Result<(Database, Loaded), OpenError> {
    // redb asserts on some kinds of damage instead of returning an error.
    catch_unwind(AssertUnwindSafe(|| read_or_panic(location, expected))).unwrap_or_else(|_| {
        Err(OpenError::Damaged { path: location.path(), reason: "its structure is invalid".to_owned() })
    })
}

fn read_or_panic(location: &Location, expected: Option<&Identity>) -> Result<(Database, Loaded), OpenError> {
    let path = location.path();
    let db = location.open()?;
    let loaded = load(&db, expected).map_err(|error| unreadable(&path, &error))?;
    let identity = &loaded.identity;
    if let Some(in_identity_file) = expected
        && in_identity_file != identity
    {
        return Err(OpenError::ForeignIdentity {
            dir: path.with_file_name(""),
            actual: in_identity_file.to_string(),
            expected: identity.to_string(),
        });
    }
    Ok((db, loaded))
}

/// Loads the file, and completes a snapshot installation that a crash interrupted.
fn load(db: &Database, expected: Option<&Identity>) -> Result<Loaded, codec::Error> {
    let loaded = tables::load(db, expected)?;
    let has_installed = tables::install_received(db, &loaded)?;
    if has_installed { tables::load(db, expected) } else { Ok(loaded) }
}

impl Location<'_> {
    /// Returns the file's path, for messages.
    fn path(&self) -> PathBuf {
        match self {
            Location::Directory(dir) => dir.join(FILE),
            #[cfg(feature = "simulation")]
            Location::Simulated(_) => PathBuf::from(FILE),
        }
    }

    fn open(&self) -> Result<Database, OpenError> {
        let path = self.path();
        let opened = match self {
            Location::Directory(_) => {
                make_private(&path).map_err(|source| OpenError::Io { path: path.clone(), source })?;
                Database::builder().set_cache_size(CACHE_BYTES).create(&path)
            }
            #[cfg(feature = "simulation")]
            Location::Simulated(disk) => {
                return disk.open().map_err(|error| OpenError::Start(error.to_string()));
            }
        };
        let db = opened.map_err(|error| match error {
            DatabaseError::DatabaseAlreadyOpen => OpenError::InUse { path: path.clone() },
            // Invalid data means a damaged file, and no failure of the disk.
            DatabaseError::Storage(redb::StorageError::Io(source))
                if source.kind() != io::ErrorKind::InvalidData =>
            {
                OpenError::Io { path: path.clone(), source }
            }
            other => OpenError::Damaged { path: path.clone(), reason: other.to_string() },
        })?;
        sync_parent(&path).map_err(|source| OpenError::Io { path: path.clone(), source })?;
        Ok(db)
    }
}

/// Atomically creates the store of a replica with this identity. A partial file would be mistaken for a store and would have no
/// identity.
pub fn make(location: &Location, identity: &Identity) -> Result<(), OpenError> {
    match location {
        Location::Directory(dir) => create(dir, identity, |_| Ok(())),
        #[cfg(feature = "simulation")]
        Location::Simulated(_) => read(location, Some(identity)).map(drop),
    }
}

/// Atomically replaces the store in `dir` with one that has this state, and one member at `own_address`.
pub fn restore(dir: &Path, identity: &Identity, state: &State, own_address: &str) -> Result<(), OpenError> {
    create(dir, identity, |db| tables::seed(db, identity.node_id, state, own_address))
}

fn create(
    dir: &Path,
    identity: &Identity,
    fill: impl FnOnce(&Database) -> Result<(), codec::Error>,
) -> Result<(), OpenError> {
    let staging = dir.join(STAGING_DIR);
    let path = dir.join(FILE);
    let failed = |source| OpenError::Io { path: path.clone(), source };
    make_empty(&staging).map_err(failed)?;

    let (db, _) = read(&Location::Directory(&staging), Some(identity))?;
    fill(&db).map_err(|error| unreadable(&path, &error))?;
    drop(db);

    fs::rename(staging.join(FILE), &path).map_err(failed)?;
    fs::remove_dir(&staging).and_then(|()| sync_parent(&path)).map_err(failed)
}

/// Makes the replica `former` the only member of a new cluster, unless that has already happened.
pub fn stand_alone(location: &Location, former: &Identity, own_address: &str) -> Result<Identity, OpenError> {
    let db = location.open()?;
    load(&db, Some(former))
        .and_then(|_| tables::stand_alone(&db, former, own_address))
        .map_err(|error| unreadable(&location.path(), &error))
}

fn unreadable(path: &Path, error: &codec::Error) -> OpenError {
    let path = path.to_owned();
    let reason = error.to_string();
    match error {
        codec::Error::Later { .. } => OpenError::Later { path, reason },
        _ => OpenError::Damaged { path, reason },
    }
}

/// Creates the directory, removing the remains of an earlier attempt.
fn make_empty(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => fs::create_dir(dir),
    }
}

/// Restricts the file to its owner, because it holds the plan signing key. An existing file may have a wider mode.
fn make_private(path: &Path) -> io::Result<()> {
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;
    file.set_permissions(Permissions::from_mode(0o600))
}

/// The store is already in memory, so redb's cache only needs the pages that a commit touches.
const CACHE_BYTES: usize = 1 << 20;
