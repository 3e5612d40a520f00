//! Manages pins, the names in the bpf file system that keep BPF objects alive after this process exits.
//!
//! Any sufficiently privileged process can remove a pin or replace its object.

use std::fs;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::bpf::{self, Kind};
use crate::error::{Context, Result};

/// Temporary name of a pin that is about to replace another. Pins of links have an interface index in their name.
const STAGING: &str = "staging";

/// Whether the pin at `path` refers to this object.
pub fn is_of(path: &Path, object: BorrowedFd<'_>, kind: Kind) -> bool {
    let there = || {
        let found = bpf::get(path, kind)?;
        Ok::<_, io::Error>(bpf::id(found.as_fd(), kind)? == bpf::id(object, kind)?)
    };
    there().unwrap_or(false)
}

/// Pins the object at `path`, unless it is already pinned there. Recreates missing directories.
pub fn ensure(path: &Path, object: BorrowedFd<'_>, kind: Kind) -> Result<()> {
    if is_of(path, object, kind) {
        return Ok(());
    }
    remove(path)?;
    let dir = path.parent().unwrap_or(path);
    let pinned = fs::create_dir_all(dir).and_then(|()| bpf::pin(object, path));
    pinned.context(|| format!("pinning at {}", path.display()))
}

/// Replaces the pin at `path` atomically, so that one of the two objects survives a crash at any point.
pub fn replace(path: &Path, object: BorrowedFd<'_>, kind: Kind) -> Result<()> {
    let staging = path.with_file_name(STAGING);
    ensure(&staging, object, kind)?;
    let renamed = fs::rename(&staging, path).context(|| format!("replacing the pin {}", path.display()));
    renamed.or_else(|error| remove(&staging).and(Err(error)))
}

/// Removes the pin that an interrupted [`replace`] left in `dir`.
pub fn remove_staged(dir: &Path) -> Result<()> {
    remove(&dir.join(STAGING))
}

/// Succeeds if the pin does not exist.
pub fn remove(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).context(|| format!("removing the pin {}", path.display()))
        }
        _ => Ok(()),
    }
}

/// Remembers when directories were last modified. Checking that is much cheaper than opening their pins.
#[derive(Default)]
pub struct DirectoryTimes {
    times: Vec<Option<(u64, u64, i64, i64)>>,
    /// A change within the same jiffy leaves a time as it is, so the pins need two checks after each change.
    checks: u8,
}

impl DirectoryTimes {
    /// Returns the result of `check`, or true if it has passed since the directories last changed.
    pub fn are_intact<'a>(
        &mut self,
        directories: impl Iterator<Item = &'a Path>,
        check: impl FnOnce() -> bool,
    ) -> bool {
        let time = |found: fs::Metadata| (found.dev(), found.ino(), found.mtime(), found.mtime_nsec());
        let times = directories.map(|directory| fs::metadata(directory).ok().map(time)).collect();
        if self.times != times {
            *self = DirectoryTimes { times, checks: 0 };
        }
        if self.checks < 2 {
            self.checks = if check() { self.checks + 1 } else { 0 };
        }
        self.checks > 0
    }
}
