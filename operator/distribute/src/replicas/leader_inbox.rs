//! The leader's inputs from the other replicas.

use tokio::sync::mpsc;

use crate::{AgentEvent, Captures, CheckSteps, Drops, Flows};

/// An event that reaches the leader.
#[derive(Clone, Debug, PartialEq)]
pub enum RelayedEvent {
    /// An agent's event. `replica` is 0 for the leader's own agents, and otherwise the number of the relay.
    Agent { replica: u64, event: AgentEvent },
    /// This relay has closed, so the state of its agents' streams is unknown.
    RelayEnded(u64),
    /// The node's certificates were revoked. The leader stops waiting for the node until it joins again.
    Revoked(String),
}

/// Exists while this replica is the leader.
#[derive(Clone, Debug)]
pub struct LeaderInbox {
    pub events: mpsc::Sender<RelayedEvent>,
    /// Receives the drop samples of other replicas' agents.
    pub drops: Drops,
    pub flows: Flows,
    pub captures: Captures,
    pub check_steps: CheckSteps,
}
