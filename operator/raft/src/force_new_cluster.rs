//! Quorum-loss recovery: the surviving replica becomes a new single-member cluster, which others can join.
//!
//! Only an administrator can know that the other replicas will not return, so this never happens automatically.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use sluice_atomic_file::{sync_parent, write_durably};

use crate::rpc::{Call, Reply};
use crate::store::{self, Location};
use crate::{Identity, OpenError, Raft};

/// Marks a pending change to a single-member cluster. It holds the replica's former identity.
const FILE: &str = "alone.json";
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The reason why forcing a new cluster would be unsafe.
#[derive(Debug, thiserror::Error)]
pub enum ForceNewClusterError {
    #[error("this replica has no peers that could be lost")]
    NoOthers,
    #[error(
        "{0} is the leader, so the cluster has a quorum; a replica that lost its disk rejoins automatically"
    )]
    Led(String),
    #[error("the other replicas are {}: list exactly these as lost", .others.join(","))]
    OtherNames { others: Vec<String> },
    #[error("{address} is reachable and has its store ({identity}), so this replica still has a quorum")]
    There { address: String, identity: Identity },
}

impl Raft {
    /// Checks that `lost` names exactly the other replicas, that there is no leader, and that none of them answers with this
    /// cluster's store. A partitioned replica looks the same as a lost one, and would continue as a separate cluster.
    pub async fn check_others_are_lost(&self, lost: &[String]) -> Result<(), ForceNewClusterError> {
        let peers = self.peers().ok_or(ForceNewClusterError::NoOthers)?;
        let others: BTreeSet<&String> = peers.others().collect();
        if others != lost.iter().collect() {
            return Err(ForceNewClusterError::OtherNames { others: others.into_iter().cloned().collect() });
        }
        // A leader without a quorum still names itself until it learns of a successor, so also check its lease.
        if let Some(leader) = self.leader_address()
            && self.has_leader()
        {
            return Err(ForceNewClusterError::Led(leader));
        }
        let calls = others.iter().map(|address| peers.ask(address, None, Call::Who, CALL_TIMEOUT));
        for (address, reply) in others.iter().zip(join_all(calls).await) {
            if let Ok(Reply::Is(identity)) = reply
                && identity.cluster_id == self.identity().cluster_id
            {
                return Err(ForceNewClusterError::There { address: (*address).clone(), identity });
            }
        }
        Ok(())
    }
}

/// Marks the replica `former` in `dir` to start as a new single-member cluster, with its current data and a higher incarnation.
/// Commits that never reached this replica are lost.
pub fn force_new_cluster(dir: &Path, former: &Identity) -> Result<(), OpenError> {
    let path = dir.join(FILE);
    let text = serde_json::to_vec_pretty(former).expect("two plain fields always encode");
    write_durably(&path, &text, 0o666).map_err(|source| OpenError::Io { path, source })
}

/// Completes a pending [`force_new_cluster`], if there is one. It is safe to call again after an interruption.
pub(crate) fn finish(dir: &Path, own_address: &str) -> Result<(), OpenError> {
    let path = dir.join(FILE);
    let Ok(text) = fs::read(&path) else { return Ok(()) };
    let former: Identity = serde_json::from_slice(&text)
        .map_err(|error| OpenError::Damaged { path: path.clone(), reason: error.to_string() })?;
    let identity = store::stand_alone(&Location::Directory(dir), &former, own_address)?;
    identity.write(dir)?;
    let removed = fs::remove_file(&path).and_then(|()| sync_parent(&path));
    removed.map_err(|source| OpenError::Io { path, source })?;
    tracing::warn!(%former, %identity, "forced a new single-member cluster; other replicas can join it with empty data directories");
    Ok(())
}
