//! Replaces a corrupt store with an empty one.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::database::Store;
use super::error::{Error, Result};

/// Opens the store in `dir` and runs `read` on it. If either finds corruption, sets the file aside and repeats both.
pub fn open_or_replace<T>(dir: &Path, read: impl Fn(&Store) -> Result<T>) -> Result<(Store, T)> {
    let attempt = || {
        let store = Store::open(dir)?;
        let records = read(&store)?;
        Ok((store, records))
    };
    match attempt() {
        Err(Error::Corrupt { path, detail }) => {
            let copy = set_aside(&path).map_err(|source| Error::io(path.clone(), source))?;
            tracing::error!(
                "{} is corrupt ({detail}) and was moved to {}: counters restart at 0, and an agent of a fleet in \
                 directory mode needs a new token from `kubectl sluice join NODE`",
                path.display(),
                copy.display()
            );
            attempt()
        }
        opened => opened,
    }
}

/// Gives the file the first free name `NAME.damaged-N`, as the operator does with its own files.
fn set_aside(path: &Path) -> io::Result<PathBuf> {
    let mut names = (1_u32..).map(|number| path.with_added_extension(format!("damaged-{number}")));
    let free = names.find(|name| name.symlink_metadata().is_err()).ok_or(io::ErrorKind::AlreadyExists)?;
    fs::rename(path, &free)?;
    Ok(free)
}
