//! A BGP speaker that announces host routes and FlowSpec rules, with graceful restart, TCP MD5 and BFD.
//!
//! The speaker opens every connection itself, discards received routes and never changes the kernel's routing table. The caller
//! describes the peers and their routes in [`Wanted`], and [`run`] makes the sessions follow it.

mod announcements;
mod api;
mod bfd;
mod channels;
mod connection;
mod failure;
mod flow_table;
#[doc(hidden)]
pub mod fuzzing;
mod peer;
mod session;
mod socket;
mod speaker;
mod table;
mod ttl;
mod unsent;
mod wire;

pub use api::{Attributes, Bfd, Peer, PeerConfig, Preference, SessionStatus, Wanted};
pub use speaker::run;
