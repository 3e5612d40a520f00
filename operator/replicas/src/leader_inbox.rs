//! What whoever decides takes in from the other replicas.

use sluice_distribute::{AgentEvent, Captures, Drops, Flows};
use tokio::sync::mpsc;

/// What reaches whoever decides.
#[derive(Clone, Debug, PartialEq)]
pub enum RelayedEvent {
    /// An agent of a replica: 0 is this one, the others are numbered by their relays.
    Agent { replica: u64, event: AgentEvent },
    /// Nothing more comes over this relay; the streams of its agents are not known any more.
    RelayEnded(u64),
    /// The certificates of this node are worth nothing any more: nobody waits for it until it joins again.
    Revoked(String),
}

/// Open while this replica decides.
#[derive(Clone, Debug)]
pub struct LeaderInbox {
    pub events: mpsc::Sender<RelayedEvent>,
    /// Where samples of the other replicas' agents are left.
    pub drops: Drops,
    pub flows: Flows,
    pub captures: Captures,
}
