//! Opens the store whatever state the disk is in.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::backing::Backing;
use super::database::Store;
use super::error::{Error, Result};

/// Opens the store in `dir` and runs `read` on it. If either finds corruption, sets the file aside and repeats both.
/// If the disk is not writable, the store starts in memory.
pub fn open_or_replace<T>(dir: &Path, read: impl Fn(&Store) -> Result<T>) -> Result<(Store, T)> {
    let attempt = |open: fn(&Path) -> Result<Backing>| {
        let store = Store::open_with(dir, open)?;
        let records = read(&store)?;
        Ok((store, records))
    };
    match attempt(open_anywhere) {
        Err(error @ Error::Corrupt { .. }) => {
            tracing::error!("{error}, so the agent starts with an empty store");
            attempt(replace)
        }
        opened => opened,
    }
}

fn open_anywhere(path: &Path) -> Result<Backing> {
    match Backing::open(path) {
        Err(error @ Error::Corrupt { .. }) => Err(error),
        Err(fault) if fault.is_of_disk() => Backing::in_memory(path, &fault),
        opened => opened,
    }
}

fn replace(path: &Path) -> Result<Backing> {
    match set_aside(path) {
        Ok(copy) => {
            tracing::warn!("{} was moved to {}", path.display(), copy.display());
            open_anywhere(path)
        }
        Err(source) => Backing::empty(path, &Error::io(path.to_owned(), source)),
    }
}

/// Gives the file the first free name `NAME.damaged-N`, as the operator does with its own files.
pub(super) fn set_aside(path: &Path) -> io::Result<PathBuf> {
    let mut names = (1_u32..).map(|number| path.with_added_extension(format!("damaged-{number}")));
    let free = names.find(|name| name.symlink_metadata().is_err()).ok_or(io::ErrorKind::AlreadyExists)?;
    fs::rename(path, &free)?;
    Ok(free)
}
