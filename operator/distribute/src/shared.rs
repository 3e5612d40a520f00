//! The shared state of all agent streams, and the check for revoked certificates.

use std::sync::Arc;
use std::time::SystemTime;

use sluice_pki::NodeIdentity;
use sluice_raft::State;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::sessions::Sessions;
use crate::set_deltas::SetDeltaCache;
use crate::signers::Signers;
use crate::{AgentEvent, Captures, CheckSteps, Drops, Flows, Limits, Replica};

/// The state that all streams share.
pub struct Shared {
    /// Notifies only of changes that affect agents. Use no other copy of the state here: an agent that was admitted against a
    /// newer copy could be sent an older one.
    pub state: watch::Receiver<Arc<State>>,
    /// Always at least as new as `state`.
    pub changes: watch::Receiver<SetDeltaCache>,
    pub signers: Signers,
    pub cluster_id: String,
    pub replica: Arc<dyn Replica>,
    pub events: mpsc::Sender<AgentEvent>,
    /// Changes when agents must resend their state.
    pub again: watch::Receiver<u64>,
    pub limits: Limits,
    /// Streams that have not sent `Hello` yet.
    pub arrivals: Sessions,
    pub sessions: Sessions,
    pub drops: Drops,
    pub flows: Flows,
    pub captures: Captures,
    pub check_steps: CheckSteps,
    pub admission: Arc<Semaphore>,
    pub drain: CancellationToken,
    /// The wall clock against which expiries are evaluated.
    pub clock: fn() -> SystemTime,
}

impl Shared {
    /// Rejects a certificate that was revoked, according to this replica's state.
    pub fn admits(&self, holder: &NodeIdentity) -> Result<(), Status> {
        admits(&self.state.borrow(), holder)
    }
}

/// Like [`Shared::admits`], for a given state.
pub fn admits(state: &State, NodeIdentity { node, series }: &NodeIdentity) -> Result<(), Status> {
    if *series >= state.series(node) {
        return Ok(());
    }
    let reason = format!(
        "the certificates of {node} were revoked: its agent must enroll again, in directory mode with a new token \
         from `kubectl sluice join {node}`"
    );
    Err(Status::unauthenticated(reason))
}
