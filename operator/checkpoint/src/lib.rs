//! Keeps a copy of a single replica's raft state in the API server, so that a new pod can continue without a volume.
//!
//! The holder of the [`Lease`] is the only writer. `docs/design/checkpoint.md` explains the protocol.

pub mod delta;
mod lease;
mod request;
mod secrets;
mod writer;

pub use lease::{History, Lease, Superseded};
pub use secrets::{Secrets, Unreadable};
pub use writer::{Risk, Writer};
