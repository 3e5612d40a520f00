//! Reads one file within a size limit, and detects changes to it.

use std::fs;
use std::io::{self, Read};
#[cfg(unix)]
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;

use sluice_index::SourceError;
use sluice_text::decode;

/// The size limit of a YAML file. An API server accepts 1.5 MB for each object.
pub const MAX_FILE_BYTES: u64 = 4 * MIB;
const MIB: u64 = 1 << 20;
/// Linux's error number for too many levels of symbolic links.
const LINUX_ELOOP: i32 = 40;

/// Identifies one version of a file. The change time also reveals a `chmod`, and a copy that preserves the modification time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stamp {
    modified: Option<SystemTime>,
    /// The change time, in seconds and nanoseconds.
    #[cfg(unix)]
    changed: (i64, i64),
    bytes: u64,
    #[cfg(unix)]
    inode: u64,
}

impl Stamp {
    /// Returns `None` if the file does not exist.
    pub fn of(file: &Path) -> Option<Stamp> {
        let metadata = fs::metadata(file).ok()?;
        Some(Stamp {
            modified: metadata.modified().ok(),
            #[cfg(unix)]
            changed: (metadata.ctime(), metadata.ctime_nsec()),
            bytes: metadata.len(),
            #[cfg(unix)]
            inode: metadata.ino(),
        })
    }
}

/// Reads a regular file that has at most `limit` bytes.
pub fn read_bytes(file: &Path, limit: u64) -> Result<Vec<u8>, SourceError> {
    let problem = |message: String| SourceError { place: file.display().to_string(), message };
    let metadata = fs::metadata(file).map_err(|error| problem(read_failure(file, &error)))?;
    if metadata.len() > limit {
        let size_mib = metadata.len() / MIB;
        let limit_mib = limit / MIB;
        return Err(problem(format!(
            "the file has {size_mib} MiB, more than the {limit_mib} MiB allowed: split it"
        )));
    }
    if !metadata.is_file() {
        return Err(problem("not a regular file: put a file or a link to one here".to_owned()));
    }
    fs::read(file).map_err(|error| problem(read_failure(file, &error)))
}

pub fn read_text(file: &Path, limit: u64) -> Result<String, SourceError> {
    let bytes = read_bytes(file, limit)?;
    decode(&bytes)
        .map_err(|error| SourceError { place: file.display().to_string(), message: error.to_string() })
}

/// Reads YAML text from a stream, and stops as soon as it exceeds [`MAX_FILE_BYTES`].
///
/// # Errors
/// The input cannot be read, is too large or is not text.
pub fn read_limited(input: impl Read) -> Result<String, String> {
    let mut bytes = Vec::new();
    input
        .take(MAX_FILE_BYTES + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| format!("cannot be read: {error}"))?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(format!("the input has more than the {} MiB allowed: split it", MAX_FILE_BYTES / MIB));
    }
    decode(&bytes).map_err(|error| error.to_string())
}

fn read_failure(file: &Path, error: &io::Error) -> String {
    if cfg!(target_os = "linux") && error.raw_os_error() == Some(LINUX_ELOOP) {
        "a symbolic link loop: point it at a file".to_owned()
    } else if error.kind() != io::ErrorKind::NotFound {
        format!("cannot be read: {error}")
    } else if file.is_symlink() {
        "a dangling symbolic link: point it at a file".to_owned()
    } else {
        "there is no such file: create it, or remove the reference".to_owned()
    }
}
