//! Authorizes and opens the streams of the `Distribution` service.

use std::sync::Arc;

use futures::StreamExt;
use futures::stream::Map;
use sluice_pki::{NodeIdentity, Peer};
use sluice_proto::v1::ServerMessage;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status};

use crate::shared::Shared;
use crate::stream::{self, AgentMessageStream, Answer};

/// The stream of messages to an agent.
pub type Answers = Map<ReceiverStream<Answer>, fn(Answer) -> Result<ServerMessage, Status>>;

/// Opens streams for authenticated agents.
#[derive(Clone)]
pub struct Streams(pub(crate) Arc<Shared>);

impl Streams {
    /// Serves the agent's messages in `messages`, and returns the stream of responses.
    pub fn open(&self, holder: NodeIdentity, messages: impl AgentMessageStream) -> Answers {
        // With capacity 1, a slow reader delays only itself, and only the newest state becomes a message.
        let (sender, receiver) = mpsc::channel(1);
        tokio::spawn(stream::run(self.0.clone(), holder, messages, sender));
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
