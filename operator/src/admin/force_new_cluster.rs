//! Recovers from quorum loss by restarting a surviving replica as a new raft cluster.
//!
//! An administrator must state that the other replicas are lost.

use std::path::PathBuf;

use sluice_raft::{Raft, force_new_cluster};
use tokio_util::sync::CancellationToken;
use tonic::Status;

pub struct ForceNewCluster {
    /// The store's directory.
    pub dir: PathBuf,
    /// Stops the operator so that it can be restarted.
    pub restart: CancellationToken,
}

impl ForceNewCluster {
    /// Returns once the request is on disk. The operator then exits.
    ///
    /// # Errors
    /// `lost` does not name all other replicas, or one of them is still reachable.
    pub async fn run(&self, raft: &Raft, lost: &[String]) -> Result<(), Status> {
        raft.check_others_are_lost(lost)
            .await
            .map_err(|error| Status::failed_precondition(error.to_string()))?;
        force_new_cluster(&self.dir, raft.identity()).map_err(|error| Status::internal(error.to_string()))?;
        tracing::warn!(lost = lost.join(", "), "restarting this replica to force a new cluster");
        self.restart.cancel();
        Ok(())
    }
}
