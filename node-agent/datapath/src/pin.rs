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
    let Ok(pinned) = bpf::get(path, kind) else { return false };
    let Ok(pinned_id) = bpf::id(pinned.as_fd(), kind) else { return false };
    bpf::id(object, kind).is_ok_and(|id| id == pinned_id)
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
    if let Err(error) = fs::rename(&staging, path) {
        remove(&staging)?;
        return Err(error).context(|| format!("replacing the pin {}", path.display()));
    }
    Ok(())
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

/// A change within the same jiffy leaves a directory's time as it is, so the pins need two checks after each change.
const CHECKS_AFTER_CHANGE: u8 = 2;

/// Remembers when directories were last modified. Checking that is much cheaper than opening their pins.
#[derive(Default)]
pub struct DirectoryTimes {
    /// `None` for a directory that cannot be read.
    versions: Vec<Option<DirectoryVersion>>,
    /// The checks that have passed in a row since the last change.
    passed_checks: u8,
}

#[derive(PartialEq, Eq)]
struct DirectoryVersion {
    device: u64,
    inode: u64,
    modified_seconds: i64,
    modified_nanos: i64,
}

impl DirectoryVersion {
    fn of(directory: &Path) -> Option<DirectoryVersion> {
        let metadata = fs::metadata(directory).ok()?;
        Some(DirectoryVersion {
            device: metadata.dev(),
            inode: metadata.ino(),
            modified_seconds: metadata.mtime(),
            modified_nanos: metadata.mtime_nsec(),
        })
    }
}

impl DirectoryTimes {
    /// Returns the result of `check`, or true if it has passed since the directories last changed.
    pub fn are_intact<'a>(
        &mut self,
        directories: impl Iterator<Item = &'a Path>,
        check: impl FnOnce() -> bool,
    ) -> bool {
        let versions = directories.map(DirectoryVersion::of).collect();
        if self.versions != versions {
            *self = DirectoryTimes { versions, passed_checks: 0 };
        }
        if self.passed_checks >= CHECKS_AFTER_CHANGE {
            return true;
        }

        let has_passed = check();
        self.passed_checks = if has_passed { self.passed_checks + 1 } else { 0 };
        has_passed
    }
}
