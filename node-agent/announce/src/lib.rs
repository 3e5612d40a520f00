//! Announces VIPs on a LAN with ARP and IPv6 neighbour discovery.
//!
//! The nodes that can serve a VIP elect one owner among themselves, without the operator. The owner answers ARP requests and
//! neighbour solicitations for the VIP. `election` and `frames` are pure, `announcer` applies them to all VIPs, and [`run`] does
//! the I/O.

mod announcer;
mod election;
mod frames;
mod groups;
mod run;
mod sockets;

use std::collections::BTreeSet;
use std::net::IpAddr;

pub use run::run;

pub type Mac = [u8; 6];

/// An IP address that is reachable at an interface's MAC address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Binding {
    pub ifindex: u32,
    pub address: IpAddr,
    pub mac: Mac,
}

/// The addresses to announce.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Announcements {
    /// The VIPs for which this node is a candidate.
    pub vips: BTreeSet<Binding>,
    /// This node's backend addresses. A new one is broadcast a few times, and the kernel answers requests for it.
    pub backends: BTreeSet<Binding>,
}
