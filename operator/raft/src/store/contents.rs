//! The contents of the store in memory: the log, the applied state and the snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use openraft::EntryPayload;

use super::codec::Error;
use super::snapshot;
use crate::config::{Entry, LogId, Membership, SnapshotMeta, Vote};
use crate::{Applied, State};

#[derive(Default)]
pub struct Log {
    pub entries: BTreeMap<u64, Entry>,
    /// The encoded size of the entries that were loaded or appended since the last purge.
    pub bytes: usize,
    pub vote: Option<Vote>,
    pub purged: Option<LogId>,
}

/// The applied state with its log position and membership.
#[derive(Clone, Default)]
pub struct Machine {
    pub applied: Option<LogId>,
    pub membership: Membership,
    pub state: Arc<State>,
}

/// The changes that a batch of entries makes to the state.
#[derive(Default)]
pub struct Changes {
    /// The state changed.
    pub any: bool,
    /// The keys of all written or removed blobs.
    pub blobs: BTreeSet<String>,
}

/// An encoded [`State`].
#[derive(Clone)]
pub struct StoredSnapshot {
    pub meta: SnapshotMeta,
    pub bytes: Bytes,
}

impl StoredSnapshot {
    pub fn machine(&self) -> Result<Machine, Error> {
        let SnapshotMeta { last_log_id, last_membership, .. } = self.meta.clone();
        let state = Arc::new(snapshot::decode(&self.bytes)?);
        Ok(Machine { applied: last_log_id, membership: last_membership, state })
    }
}

impl Machine {
    pub(super) fn apply(&mut self, entry: Entry, changes: &mut Changes) -> Applied {
        let log_id = entry.log_id;
        self.applied = Some(log_id);
        let mut void = false;
        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(command) => {
                let state = Arc::make_mut(&mut self.state);
                let outcome = state.apply(command, log_id.leader_id.term, log_id.index, &mut changes.blobs);
                void = outcome.void;
                changes.any |= outcome.changed;
            }
            EntryPayload::Membership(membership) => {
                self.membership = Membership::new(Some(log_id), membership)
            }
        }
        Applied { epoch: self.state.epoch, void }
    }
}
