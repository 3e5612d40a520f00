//! Authorizes and opens the streams of the `Distribution` service.

use std::sync::Arc;
use std::time::SystemTime;

use futures::StreamExt;
use futures::stream::Map;
use sluice_pki::{NodeIdentity, Peer};
use sluice_proto::v1::ServerMessage;
use sluice_raft::State;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status};

use crate::sessions::Sessions;
use crate::set_deltas::SetDeltaCache;
use crate::signers::Signers;
use crate::stream::AgentMessageStream;
use crate::{AgentEvent, Captures, Drops, Flows, Limits, Replica, stream};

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

/// A message to an agent. It is boxed, because tokio allocates 32 slots even for a channel of capacity 1.
pub type Answer = Box<Result<ServerMessage, Status>>;
/// The stream of messages to an agent.
pub type Answers = Map<ReceiverStream<Answer>, fn(Answer) -> Result<ServerMessage, Status>>;

/// Opens streams for authenticated agents.
#[derive(Clone)]
pub struct Streams(pub(crate) Arc<Shared>);

impl Streams {
    /// Serves the agent's messages in `said`, and returns the stream of responses.
    pub fn open(&self, holder: NodeIdentity, said: impl AgentMessageStream) -> Answers {
        // With capacity 1, a slow reader delays only itself, and only the newest state becomes a message.
        let (sender, receiver) = mpsc::channel(1);
        tokio::spawn(stream::run(self.0.clone(), holder, said, sender));
        ReceiverStream::new(receiver).map(|answer| *answer)
    }

    /// Authenticates the caller and opens its stream.
    pub(crate) fn sync(&self, request: Request<impl AgentMessageStream>) -> Result<Answers, Status> {
        let holder = match Peer::of(&request) {
            Ok(Some(Peer::Node(holder))) => holder,
            Ok(Some(Peer::Admin(name))) => {
                return Err(Status::permission_denied(format!(
                    "{name:?} is an administrator, but only nodes can open streams"
                )));
            }
            Ok(Some(Peer::Operator(_))) => {
                return Err(Status::permission_denied(
                    "the caller is an operator, but only nodes can open streams",
                ));
            }
            Ok(None) => {
                return Err(Status::unauthenticated("no client certificate: enroll with a join token first"));
            }
            Err(error) => return Err(Status::unauthenticated(error.to_string())),
        };
        // Also check before the stream opens, so that the agent does not count the rejection as contact with the operator.
        self.0.admits(&holder)?;
        Ok(self.open(holder, request.into_inner()))
    }
}
