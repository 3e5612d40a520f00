//! Announces VIPs on a LAN with ARP and IPv6 neighbour discovery.
//!
//! The nodes that can serve a VIP elect one owner among themselves, without the operator. The owner answers ARP requests and
//! neighbour solicitations for the VIP. Only [`run`], `sockets` and `groups` do I/O.
//!
//! * `announcer` has one `link` for each interface, and paces their ARP and NDP frames.
//! * A link sends heartbeats with this node's claims (`own_claims`), and records those of other nodes (`peers`).
//! * A link has one `election` for each VIP. The winner's `tenure` probes the address and then broadcasts it.

mod announcer;
mod api;
mod claim;
mod election;
mod frames;
mod groups;
mod link;
mod own_claims;
mod pacer;
mod peers;
mod run;
mod sockets;
mod tenure;

pub use api::{Announcements, Binding, Conflict, Epoch, Mac, Outcome, format_mac};
pub use run::run;
