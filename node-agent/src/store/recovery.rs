//! Replaces a corrupt store with an empty one.

use std::path::Path;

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
            let copy =
                sluice_atomic_file::set_aside(&path).map_err(|source| Error::io(path.clone(), source))?;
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
