//! A copy of the committed state, from which a single replica can continue with a new store.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use sluice_plan::Epoch;

use crate::identity::FOUNDER;
use crate::rpc::Call;
use crate::store::{self, Location, snapshot};
use crate::{Blob, Identity, Lineage, OpenError, Raft, State};

/// How long a successor waits for its predecessor to answer.
const SUPERSEDE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    pub cluster_id: String,
    pub state: Arc<State>,
}

impl Backup {
    /// Reads a store that is not open. Returns `None` if there is none, or if it has never had plans.
    pub fn read(dir: &Path) -> Result<Option<Backup>, OpenError> {
        if !dir.join(store::FILE).exists() {
            return Ok(None);
        }
        let (_, loaded) = store::read(&Location::Directory(dir), None)?;
        let backup = Backup { cluster_id: loaded.identity.cluster_id, state: loaded.machine.state };
        let has_had_plans = backup.state.epoch.index > 0;
        Ok(if has_had_plans { Some(backup) } else { None })
    }

    pub fn encode(&self) -> Vec<u8> {
        [sluice_plan::encode(&self.cluster_id), snapshot::encode(&self.state)].concat()
    }

    pub fn decode(bytes: &[u8]) -> Result<Backup, String> {
        let (cluster_id, state) = postcard::take_from_bytes(bytes).map_err(|error| error.to_string())?;
        Ok(Backup {
            cluster_id,
            state: Arc::new(snapshot::decode(state).map_err(|error| error.to_string())?),
        })
    }

    /// Whether nodes that follow `other` would accept this state as a newer one.
    pub fn supersedes(&self, other: &Backup) -> bool {
        let epoch = self.state.epoch;
        let other_epoch = other.state.epoch;
        epoch.incarnation > other_epoch.incarnation
            || (self.cluster_id == other.cluster_id && epoch > other_epoch)
    }

    /// Returns the state with which a successor begins at `now`. Plans that were made after this copy are unknown to it.
    ///
    /// The term is the time in milliseconds. Two pods that start from the same copy therefore never issue the same epoch.
    #[must_use]
    pub fn for_successor(self, now: SystemTime) -> Backup {
        let last_known = self.state.epoch;
        self.continue_after(last_known, now)
    }

    /// Like [`Backup::for_successor`], for a copy that was restored apart from the policies. Every plan on the nodes then
    /// counts as unknown.
    #[must_use]
    pub fn for_another_cluster(self, now: SystemTime) -> Backup {
        self.continue_after(Epoch::default(), now)
    }

    /// Moves to a new term, and records the epochs since `last_known` as a gap in the lineage.
    fn continue_after(mut self, last_known: Epoch, now: SystemTime) -> Backup {
        let state = Arc::make_mut(&mut self.state);
        let now_ms = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        state.epoch.term = now_ms.max(state.epoch.term + 1);

        let mut lineage = Arc::unwrap_or_clone(state.blob::<Lineage>().unwrap_or_default());
        lineage.skip(last_known, state.epoch);
        lineage.admitted.clear();
        let (key, bytes) = lineage.entry();
        state.blobs.insert_mut(key, bytes);
        self
    }

    /// Replaces any store in `dir` with one whose only member has this address.
    pub fn restore(&self, dir: &Path, address: &str) -> Result<(), OpenError> {
        std::fs::create_dir_all(dir).map_err(|source| OpenError::Io { path: dir.to_owned(), source })?;
        Identity::remove(dir)?;
        let identity = Identity { cluster_id: self.cluster_id.clone(), node_id: FOUNDER };
        store::restore(dir, &identity, &self.state, address)
    }
}

impl Raft {
    /// Tells the predecessor at `address` to stop. Returns whether a replica has answered there.
    pub async fn supersede(&self, address: &str) -> bool {
        let Some(peers) = self.peers() else { return false };
        let epoch = self.state().borrow().epoch;
        let to = Some(self.identity().clone());
        peers.ask(address, to, Call::Supersede(epoch), SUPERSEDE_TIMEOUT).await.is_ok()
    }

    /// Waits until a successor has told this replica to stop.
    pub async fn superseded(&self) {
        self.inner.superseded.cancelled().await;
    }
}
