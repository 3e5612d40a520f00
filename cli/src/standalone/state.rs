//! Provides a usable state directory, so that the policy files alone are enough to start.
//!
//! While the disk is full or read-only, the operator works on a copy in memory. The agent's store does that by itself.

use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use sluice_agent::store::{self, PLAN};
use sluice_operator::repair;
use tempfile::TempDir;

/// The free space that a start needs: two new stores and their first commits.
const NEEDED_BYTES: u64 = 4 << 20;
/// How often a failed disk is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The state directory of this run.
pub struct State {
    configured: PathBuf,
    place: Place,
    _lock: Option<File>,
}

/// A temporary directory is removed at exit.
enum Place {
    Disk,
    /// The operator uses this copy until the disk works again.
    Copy(TempDir),
    /// The configured directory cannot be repaired, as when a later release wrote it.
    Substitute(TempDir),
}

impl State {
    /// Repairs `configured`. If that fails, uses a copy in memory, or else an empty directory.
    ///
    /// # Errors
    /// Another process uses `configured`, or no directory is writable.
    pub async fn open(configured: &Path) -> anyhow::Result<State> {
        // The probe reports a directory that cannot be created.
        let _ = fs::create_dir_all(configured);
        let lock = lock(configured)?;
        let place = find_place(configured).await?;
        Ok(State { configured: configured.to_owned(), place, _lock: lock })
    }

    /// Returns the writable directory for the operator's data and the join token.
    pub fn path(&self) -> &Path {
        match &self.place {
            Place::Disk => &self.configured,
            Place::Copy(temporary) | Place::Substitute(temporary) => temporary.path(),
        }
    }

    pub fn agent_directory(&self) -> PathBuf {
        match &self.place {
            Place::Disk | Place::Copy(_) => self.configured.join("agent"),
            Place::Substitute(temporary) => temporary.path().join("agent"),
        }
    }

    /// Whether the disk has become full or read-only since the start.
    pub fn has_disk_failed(&self) -> bool {
        matches!(self.place, Place::Disk) && probe(&self.configured, NEEDED_BYTES).is_err()
    }

    /// Returns when the operator's copy fits on the disk again. The margin keeps an almost full disk from moving it back and forth.
    pub async fn wait_for_disk(&self) {
        let Place::Copy(temporary) = &self.place else { return std::future::pending().await };
        loop {
            tokio::time::sleep(RETRY_INTERVAL).await;
            let needed = size(&temporary.path().join("operator")).map(|copied| copied + 2 * NEEDED_BYTES);
            if needed.and_then(|bytes| probe(&self.configured, bytes)).is_ok() {
                return;
            }
        }
    }

    /// Writes the operator's copy to the disk, if it has one. The operator must have stopped.
    pub fn write_back(&self) -> io::Result<()> {
        let Place::Copy(temporary) = &self.place else { return Ok(()) };
        copy(&temporary.path().join("operator"), &self.configured.join("operator"))
    }
}

async fn find_place(configured: &Path) -> anyhow::Result<Place> {
    let disk = probe(configured, NEEDED_BYTES);
    let is_writable = disk.is_ok();
    let error = match disk {
        Err(fault) => anyhow::Error::from(fault),
        Ok(()) => match repair(configured).await {
            Ok(()) => return Ok(Place::Disk),
            Err(error) => error,
        },
    };
    if matches!(error.downcast_ref(), Some(store::Error::InUse { .. })) {
        return Err(error);
    }
    tracing::error!(
        "cannot use the state directory {} ({error:#}): policies are enforced from a state in memory",
        configured.display()
    );

    let temporary = temporary_directory()?;
    match copy_and_repair(configured, temporary.path()).await {
        Ok(()) if is_writable => Ok(Place::Substitute(temporary)),
        Ok(()) => Ok(Place::Copy(temporary)),
        Err(_) => {
            let empty = temporary_directory()?;
            repair(empty.path()).await?;
            Ok(Place::Substitute(empty))
        }
    }
}

/// Fails if the disk is read-only, or has no room for this many bytes.
fn probe(state: &Path, bytes: u64) -> io::Result<()> {
    let data = state.join("operator");
    fs::create_dir_all(&data)?;
    io::copy(&mut io::repeat(0).take(bytes), &mut tempfile::tempfile_in(&data)?)?;
    Ok(())
}

/// Locks the directory itself, which also works on a read-only disk. Returns `None` if it cannot be locked at all.
pub fn lock(state: &Path) -> anyhow::Result<Option<File>> {
    let Ok(directory) = File::open(state) else { return Ok(None) };
    match directory.try_lock() {
        Ok(()) => Ok(Some(directory)),
        Err(TryLockError::WouldBlock) => {
            bail!("{} is in use by another `kubectl sluice standalone`", state.display())
        }
        Err(TryLockError::Error(_)) => Ok(None),
    }
}

async fn copy_and_repair(from: &Path, to: &Path) -> anyhow::Result<()> {
    copy(from, to)?;
    repair(to).await
}

/// Replaces the damaged files of the operator and the agent.
async fn repair(state: &Path) -> anyhow::Result<()> {
    let data = state.join("operator");
    let agent = state.join("agent");
    fs::create_dir_all(&data)?;
    let is_ca_lost = repair::repair_pki(&data)?;
    if is_ca_lost {
        // The agent's store stays, because it names the policies that the machine must not lose.
        repair::set_aside(&data.join("raft"), "its CA is lost")?;
    }
    let (_, plan) = store::open_or_replace(&agent, |store| store.get(PLAN))?;
    if plan.is_none() || is_ca_lost {
        repair::clear_statuses(&data)?;
    }
    repair::repair_store(&data).await
}

/// Prefers the directory that systemd provides and cleans up.
fn temporary_directory() -> anyhow::Result<TempDir> {
    let parents = std::env::var_os("RUNTIME_DIRECTORY").map(PathBuf::from).into_iter();
    let mut builder = tempfile::Builder::new();
    builder.prefix("sluice-").permissions(Permissions::from_mode(0o700));
    parents
        .chain(["/run".into(), std::env::temp_dir()])
        .find_map(|parent| builder.tempdir_in(parent).ok())
        .context("neither the state directory, /run nor the temporary directory is writable")
}

/// Copies files and directories with their modes, and skips sockets. It replaces each file atomically.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(mode(from)?).create(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let source = entry.path();
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&source, &target)?;
        } else if source.is_file() {
            sluice_atomic_file::write_durably(&target, &fs::read(&source)?, mode(&source)?)?;
        }
    }
    Ok(())
}

fn mode(path: &Path) -> io::Result<u32> {
    Ok(fs::metadata(path)?.permissions().mode() & 0o777)
}

/// Returns the bytes of all files below `dir`.
fn size(dir: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        bytes += if entry.file_type()?.is_dir() { size(&entry.path())? } else { entry.metadata()?.len() };
    }
    Ok(bytes)
}
