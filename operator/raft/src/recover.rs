//! Disaster recovery after the store's volume was lost.

use std::path::Path;

use crate::store;
use crate::{Applied, Command, Identity, OpenError, Options, ProposeError, Raft};

#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

impl Raft {
    /// Opens `dir` with an incarnation above `seen_incarnation`, which is the highest that agents report.
    ///
    /// If the log is missing, this creates a new store. An existing store, such as a fresh one or an old backup, keeps its plans
    /// and only gets a new epoch. A running operator uses [`Raft::raise`] instead.
    pub async fn recover(dir: &Path, seen_incarnation: u64, options: Options) -> Result<Raft, RecoverError> {
        if !dir.join(store::FILE).exists() {
            // Discard the old identity, because a voter that lost its votes must not return under the same id.
            Identity::remove(dir)?;
        }
        let raft = Raft::open(dir, options).await?;
        raft.raise(seen_incarnation).await?;
        Ok(raft)
    }

    /// Raises the incarnation above both `seen_incarnation` and its current value.
    pub async fn raise(&self, seen_incarnation: u64) -> Result<Applied, ProposeError> {
        self.propose(Command::Recover { seen_incarnation }).await
    }
}
