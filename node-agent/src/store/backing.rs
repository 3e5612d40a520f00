//! The place of the database: its file, or memory while the disk fails.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use redb::backends::InMemoryBackend;
use redb::{
    Builder, Database, DatabaseError, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition,
    TableError,
};

use super::database::RECORDS;
use super::error::{Error, Result};
use super::recovery::set_aside;
use super::shards::SHARDS;

/// Plans take at most a few megabytes, so redb's default of 1 GiB is too large.
const CACHE_BYTES: usize = 4 << 20;

pub enum Backing {
    File(Database),
    Memory { database: Database, fault: String, original: Original },
}

/// What the database in memory has of the file.
#[derive(Clone, Copy, PartialEq)]
pub enum Original {
    Copied,
    /// The file is set aside before it is replaced.
    Unreadable,
}

impl Backing {
    /// Verifies the whole file, and rejects it if it is corrupt.
    pub fn open(path: &Path) -> Result<Backing> {
        open_file(path).map(Backing::File)
    }

    /// Continues in memory after `fault`, with the contents of the file if it is readable.
    pub fn in_memory(path: &Path, fault: &Error) -> Result<Backing> {
        let image = match fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            read => read.map_err(|source| Error::io(path.to_owned(), source)),
        };
        match image.and_then(|image| open_image(path, &image)) {
            Ok(database) => Ok(Backing::memory(database, fault, Original::Copied)),
            Err(error @ Error::OtherVersion { .. }) => Err(error),
            Err(unreadable) => {
                tracing::error!("the stored state is lost: {unreadable}");
                Backing::empty(path, fault)
            }
        }
    }

    /// Continues in memory without the contents of the file.
    pub fn empty(path: &Path, fault: &Error) -> Result<Backing> {
        Ok(Backing::memory(open_image(path, &[])?, fault, Original::Unreadable))
    }

    fn memory(database: Database, fault: &Error, original: Original) -> Backing {
        tracing::error!("keeping the state in memory, where a reboot would lose it: {fault}");
        Backing::Memory { database, fault: fault.to_string(), original }
    }

    pub fn database(&self) -> &Database {
        match self {
            Backing::File(database) | Backing::Memory { database, .. } => database,
        }
    }

    /// Replaces the file with the database in memory, if there is one. A failure leaves the file as it is.
    pub fn save(&mut self, path: &Path) -> Result<()> {
        let Backing::Memory { database, original, .. } = self else { return Ok(()) };
        let staged = path.with_added_extension("new");
        // A crash may have left one behind.
        _ = fs::remove_file(&staged);
        let saved = write_copy(database, &staged).and_then(|copy| {
            install(&staged, path, *original).map_err(|source| Error::io(path.to_owned(), source))?;
            Ok(copy)
        });
        if saved.is_err() {
            // A partial copy would take the disk's last space.
            _ = fs::remove_file(&staged);
        }
        *self = Backing::File(saved?);
        tracing::info!("the state is on disk again");
        Ok(())
    }
}

/// Creates the directory with mode 0700, because it holds a private key.
pub fn create_directory(dir: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

fn open_file(path: &Path) -> Result<Database> {
    // Create the file first, because redb would make it readable by other users.
    let create = || {
        path.parent().map_or(Ok(()), create_directory)?;
        File::options().write(true).create(true).truncate(false).mode(0o600).open(path)
    };
    create().map_err(|source| Error::io(path.to_owned(), source))?;
    open_checked(path, |builder| builder.create(path))
}

/// Opens the bytes of a file in memory. No bytes give an empty database.
fn open_image(path: &Path, image: &[u8]) -> Result<Database> {
    let backend = InMemoryBackend::new();
    let filled = backend.set_len(image.len() as u64).and_then(|()| backend.write(0, image));
    filled.map_err(|error| Error::io(path.to_owned(), io::Error::other(error.to_string())))?;
    open_checked(path, |builder| builder.create_with_backend(backend))
}

fn open_checked(
    path: &Path,
    open: impl FnOnce(&Builder) -> Result<Database, DatabaseError>,
) -> Result<Database> {
    let mut builder = Builder::new();
    builder.set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true);
    // redb asserts on some kinds of damage instead of returning an error.
    catch_unwind(AssertUnwindSafe(|| open(&builder)))
        .map_err(|_| Error::Corrupt { path: path.to_owned(), detail: "its structure is invalid".to_owned() })?
        .map_err(|error| Error::of(path, error))
}

fn write_copy(source: &Database, path: &Path) -> Result<Database> {
    let copy = open_file(path)?;
    copy_table(source, &copy, RECORDS).map_err(|error| Error::of(path, error))?;
    copy_table(source, &copy, SHARDS).map_err(|error| Error::of(path, error))?;
    Ok(copy)
}

fn copy_table<K: redb::Key + 'static>(
    source: &Database,
    target: &Database,
    table: TableDefinition<'static, K, &'static [u8]>,
) -> Result<(), redb::Error> {
    let reading = source.begin_read()?;
    let rows = match reading.open_table(table) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(()),
        opened => opened?,
    };
    let writing = target.begin_write()?;
    {
        let mut copied = writing.open_table(table)?;
        for row in rows.iter()? {
            let (key, value) = row?;
            copied.insert(key.value(), value.value())?;
        }
    }
    Ok(writing.commit()?)
}

fn install(staged: &Path, path: &Path, original: Original) -> io::Result<()> {
    if original == Original::Unreadable && path.exists() {
        set_aside(path)?;
    }
    fs::rename(staged, path)?;
    path.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())
}
