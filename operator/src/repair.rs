//! Repairs the data directory of an operator that serves only its own machine. Damaged files are set aside, never deleted.
//!
//! A fleet's operator must not do this, because its other nodes trust the lost CA and enforce the lost store's epochs.

use std::io::ErrorKind;
use std::path::Path;
use std::time::SystemTime;

use anyhow::Context;
use futures::future::BoxFuture;
use sluice_pki::{Directory, PkiError};
use sluice_raft::{OpenError, Options, Raft};
use sluice_status::writer::directory::DirectoryWriter;

/// The number of files in `DATA/pki`.
const PKI_FILES: usize = 5;

/// Removes the status files, which the operator writes again.
///
/// Call it if the agent has lost its plan, because the files still describe that plan.
pub fn clear_statuses(data: &Path) -> anyhow::Result<()> {
    DirectoryWriter::new(data.join("status")).and_then(|writer| writer.clear()).context("status directory")
}

/// Replaces the damaged files of `DATA/pki`. Returns true if the CA is new, which makes every earlier certificate useless.
pub fn repair_pki(data: &Path) -> anyhow::Result<bool> {
    let key = data.join("pki/ca.key");
    let certificate = data.join("pki/ca.crt");
    let before = std::fs::read(&key).ok();
    // Each attempt finds at most one damaged file.
    for _ in 0..PKI_FILES {
        match Directory::open(data, SystemTime::now()) {
            // The damaged file may be a missing key, whose certificate is then useless.
            Err(PkiError::Damaged { path, reason }) => {
                set_aside(if path.exists() { &path } else { &certificate }, &reason)?;
            }
            _ => break,
        }
    }
    Directory::open(data, SystemTime::now())?;
    Ok(std::fs::read(&key).ok() != before)
}

/// Replaces a damaged raft store. The operator then takes the node over, as after any lost store.
#[inline(never)]
pub fn repair_store(data: &Path) -> BoxFuture<'_, anyhow::Result<()>> {
    // Without the box, the CLI would compile openraft's generic code again.
    Box::pin(open_or_replace(data))
}

async fn open_or_replace(data: &Path) -> anyhow::Result<()> {
    let dir = data.join("raft");
    let raft = match open(&dir).await {
        Ok(raft) => raft,
        Err(error) => match damage(&error) {
            Some(reason) => replace(&dir, &reason).await?,
            None => return Err(error.into()),
        },
    };
    raft.shutdown().await;
    Ok(())
}

/// Renames a file or directory, if it exists, and logs the reason.
pub fn set_aside(path: &Path, reason: &str) -> anyhow::Result<()> {
    if path.symlink_metadata().is_ok() {
        let copy = sluice_atomic_file::set_aside(path)
            .with_context(|| format!("cannot rename {}", path.display()))?;
        tracing::error!("{} is unusable ({reason}) and was moved to {}", path.display(), copy.display());
    }
    Ok(())
}

async fn open(dir: &Path) -> Result<Raft, OpenError> {
    Raft::open(dir, Options::new(|_| {})).await
}

async fn replace(dir: &Path, reason: &str) -> anyhow::Result<Raft> {
    set_aside(dir, reason)?;
    Ok(open(dir).await?)
}

/// Describes the damage, or returns `None` if the error has another cause.
fn damage(error: &OpenError) -> Option<String> {
    match error {
        OpenError::Damaged { reason, .. } | OpenError::Start(reason) => Some(reason.clone()),
        OpenError::LogLost { .. } => Some("its raft log is missing".to_owned()),
        OpenError::ForeignIdentity { .. } => Some("identity.json belongs to another store".to_owned()),
        OpenError::Io { source, .. } if source.kind() == ErrorKind::UnexpectedEof => Some(source.to_string()),
        OpenError::Io { .. } | OpenError::InUse { .. } | OpenError::Later { .. } => None,
    }
}
