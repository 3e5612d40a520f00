//! Elects the node that answers ARP requests and neighbour solicitations for each VIP. The election needs no operator.
//!
//! * `announcer` has one `link` for each interface, and paces their ARP and NDP frames.
//! * A link sends heartbeats with this node's claims (`own_claims`), and records those of other nodes (`peers`).
//! * A link has one `election` for each VIP. The winner's `tenure` probes the address and then broadcasts it.
//! * A `preference` moves a VIP to the node that has all of its traffic.

mod announcer;
mod api;
mod claim;
mod election;
pub mod frames;
mod link;
mod own_claims;
mod pacer;
mod peers;
mod preference;
mod spread;
mod tenure;

pub use announcer::Announcer;
pub use api::{Announcements, Binding, Conflict, Epoch, Mac, Outcome, format_mac};
