//! Communication between operator replicas: raft RPCs, and the relay of agent reports from followers to the leader. Both use
//! mutual TLS with operator certificates.
//!
//! Every replica serves agents. An [`AgentEventRouter`] passes their events to the leader, either locally or over a relay.
//!
//! # Guarantees
//!
//! * The leader learns of every open stream on every reachable replica, and each agent resends its state to a new leader.
//! * No events are queued while there is no leader.
//! * The leader is notified when a relay closes, because the state that it carried is then stale.

mod addresses;
mod channels;
mod chunking;
mod event_router;
mod leader_inbox;
mod relay;
mod relay_transport;
mod samples;
mod service;
mod transport;

pub use addresses::Addresses;
pub use channels::Channels;
pub use event_router::AgentEventRouter;
pub use leader_inbox::{LeaderInbox, RelayedEvent};
pub use relay::relay;
pub use relay_transport::{Orders, RelayTransport};
pub use service::{RaftHandler, ReplicationService};
