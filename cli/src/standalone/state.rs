//! Provides a usable state directory, so that the policy files alone are enough to start.

use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use sluice_agent::store::{self, PLAN};
use sluice_operator::repair;
use tempfile::TempDir;

/// The free space that a start needs: two new stores and their first commits.
const NEEDED_BYTES: u64 = 4 << 20;

/// The state directory of this run.
pub struct State {
    pub path: PathBuf,
    _lock: Option<File>,
    /// Removed at exit.
    _temporary: Option<TempDir>,
}

impl State {
    /// Repairs `configured`. If that fails, as on a read-only or full disk, uses a copy in memory, or else an empty directory.
    ///
    /// # Errors
    /// Another process uses `configured`, or no directory is writable.
    pub async fn open(configured: &Path) -> anyhow::Result<State> {
        // The repair reports a directory that cannot be created.
        let _ = fs::create_dir_all(configured);
        let lock = lock(configured)?;
        let Err(error) = repair(configured).await else {
            return Ok(State { path: configured.to_owned(), _lock: lock, _temporary: None });
        };

        if matches!(error.downcast_ref(), Some(store::Error::InUse { .. })) {
            return Err(error);
        }
        let mut temporary = temporary_directory()?;
        if copy_and_repair(configured, temporary.path()).await.is_err() {
            temporary = temporary_directory()?;
            repair(temporary.path()).await?;
        }
        tracing::error!(
            "cannot use the state directory {} ({error:#}): policies are enforced, but the state stays in {} and is \
             lost at exit; fix the cause and restart",
            configured.display(),
            temporary.path().display()
        );
        Ok(State { path: temporary.path().to_owned(), _lock: lock, _temporary: Some(temporary) })
    }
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

/// Checks that the directory is writable, and replaces the damaged files of the operator and the agent.
async fn repair(state: &Path) -> anyhow::Result<()> {
    let data = state.join("operator");
    let agent = state.join("agent");
    fs::create_dir_all(&data)?;
    // Writing a temporary file fails if the disk is read-only or too full.
    let mut probe = tempfile::tempfile_in(&data)?;
    io::copy(&mut io::repeat(0).take(NEEDED_BYTES), &mut probe)?;
    drop(probe);
    let is_ca_lost = repair::repair_pki(&data)?;
    if is_ca_lost {
        for signed in [data.join("raft"), agent.join(store::FILE), agent.join(store::IDENTITY_FILE)] {
            repair::set_aside(&signed, "its CA is lost")?;
        }
    }
    let (_, plan) = store::open_or_replace(&agent, |store| store.get(PLAN))?;
    if plan.is_none() {
        repair::clear_statuses(&data)?;
    }
    repair::repair_store(&data, plan.map(|plan| plan.epoch)).await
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

/// Copies files and directories, and skips sockets.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let source = entry.path();
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            fs::create_dir(&target)?;
            copy(&source, &target)?;
        } else if source.is_file() {
            fs::copy(&source, &target)?;
        }
    }
    Ok(())
}
