//! Reads and writes key and certificate files, with errors that name the file.

use std::path::Path;
use std::{fs, io};

use sluice_atomic_file::write_durably;

use crate::PkiError;

/// `mode` applies from the first byte, so a key is never readable by others.
pub fn write(path: &Path, bytes: &[u8], mode: u32) -> Result<(), PkiError> {
    write_durably(path, bytes, mode).map_err(|source| PkiError::Io { path: path.to_owned(), source })
}

/// Returns `None` if the file does not exist.
pub fn read(path: &Path) -> Result<Option<String>, PkiError> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            Err(PkiError::Damaged { path: path.to_owned(), reason: "not a text file".into() })
        }
        Err(source) => Err(PkiError::Io { path: path.to_owned(), source }),
    }
}
