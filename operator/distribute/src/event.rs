use sluice_plan::Epoch;
use sluice_proto::v1::{Hello, Report, Verdicts};

/// The session number of a message that is no event of an agent's stream.
pub(crate) const NO_SESSION: u64 = 0;

/// A message from an agent, or a change of its connection.
#[derive(Clone, Debug, PartialEq)]
pub struct AgentEvent {
    /// The node's name, taken from the client certificate. That of [`AgentEventKind::Refused`] is only a claim.
    pub node: String,
    /// Increases with each stream of this process. Ignore a node's `Disconnected` if a later session has connected, because a
    /// restarted agent can reconnect before its old stream is seen to close.
    pub session: u64,
    pub kind: AgentEventKind,
}

#[derive(Clone, Debug, PartialEq)]
pub enum AgentEventKind {
    Connected(Box<Hello>),
    Verdicts(Verdicts),
    Report(Box<Report>),
    /// The stream was rejected because the node enforces an epoch that this store never committed. The store's volume was lost or
    /// restored from an older copy. A takeover or `recover` raises the store's incarnation above the one reported here.
    Ahead {
        epoch: Epoch,
        hello: Box<Hello>,
    },
    Disconnected,
    /// A caller without valid credentials has asked to enroll under the node's name. Anyone can cause this event.
    Refused,
}
