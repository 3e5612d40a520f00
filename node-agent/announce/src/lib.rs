//! Announces VIPs on a LAN with ARP and IPv6 neighbour discovery. It connects [`sluice_election`] to sockets and the clock.

mod groups;
mod run;
mod sockets;

pub use run::run;
pub use sluice_election::{Announcements, Binding, Conflict, Epoch, Mac, Outcome, format_mac};
