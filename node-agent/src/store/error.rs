//! Errors of the store, with their remedies.

use std::io;
use std::path::PathBuf;

pub type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("no space for {}: free some on that file system", path.display())]
    DiskFull { path: PathBuf },
    #[error("{} is corrupt ({detail})", path.display())]
    Corrupt { path: PathBuf, detail: String },
    #[error("{} is in use by another agent: stop that one, or give this one its own --state directory",
            path.display())]
    InUse { path: PathBuf },
    #[error("{} was written by another release (file format {version}): start that release once, or move the file away", path.display())]
    OtherVersion { path: PathBuf, version: u8 },
    #[error("{}: {source}; the state directory must be writable for the agent", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("{}: {source}", path.display())]
    Database { path: PathBuf, source: Box<redb::Error> },
}

impl Error {
    pub(crate) fn of(path: &std::path::Path, error: impl Into<redb::Error>) -> Error {
        let path = path.to_owned();
        match error.into() {
            redb::Error::Io(source) => Error::io(path, source),
            redb::Error::Corrupted(detail) => Error::Corrupt { path, detail },
            redb::Error::DatabaseAlreadyOpen | redb::Error::LockProtocolMismatch => Error::InUse { path },
            redb::Error::UpgradeRequired(version) => Error::OtherVersion { path, version },
            source => Error::Database { path, source: Box::new(source) },
        }
    }

    pub(crate) fn io(path: PathBuf, source: io::Error) -> Error {
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Error::DiskFull { path },
            // redb returns these kinds for a file that lacks its magic number or is cut short.
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                Error::Corrupt { path, detail: source.to_string() }
            }
            _ => Error::Io { path, source },
        }
    }

    /// Whether a database in memory avoids this error.
    pub(crate) fn is_of_disk(&self) -> bool {
        match self {
            Error::DiskFull { .. } | Error::Corrupt { .. } | Error::Io { .. } | Error::Database { .. } => {
                true
            }
            Error::InUse { .. } | Error::OtherVersion { .. } => false,
        }
    }
}
