//! Test frames that cover the API's packet semantics, from a fixed corpus of named frames and a random generator.

mod corpus;
mod failsafe;
mod fragments;
mod ipv4;
mod ipv6;
mod layer4;
mod link;
mod malformed;
mod named;
mod network;
pub mod patterns;
mod random;
mod services;
pub mod simple;
pub mod typical;

pub use build::{Extension, Ipv4, Ipv6, ethernet, icmp, tcp, udp};
pub use corpus::corpus;
pub use named::Named;
pub use random::{Generator, MACS, VLANS, addresses, ports};
pub use sluice_frames as build;

/// Addresses that the corpus, the policies and the node of the differential test share.
pub mod place {
    use std::net::{Ipv4Addr, Ipv6Addr};

    pub use sluice_frames::{CLIENT4, CLIENT6};
    /// The node's own addresses.
    pub const NODE4: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 1);
    pub const NODE6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);
    pub const VIP4: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 10);
    pub const VIP6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0xf, 0, 0, 0, 0, 0x10);
    /// A remote endpoint of the control plane.
    pub const PEER4: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 250);
    pub const PEER6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 2, 0, 0, 0, 0, 0xfa);
    pub const PEER_PORT: u16 = 6443;
    /// A failsafe port that is open only to [`ADMINS`].
    pub const ADMIN_PORT: u16 = 2222;
    /// A failsafe port that is open only to [`TRUSTED`], and one that is also open to [`SUBNETS`].
    pub const TRUSTED_PORT: u16 = 2379;
    pub const SUBNET_PORT: u16 = 2380;
    pub const TRUSTED: [&str; 2] = ["192.0.2.248/29", "2001:db8:2::f8/125"];
    pub const SUBNETS: [&str; 2] = ["192.0.2.240/28", "2001:db8:2::f0/124"];
    pub const ADMINS: [&str; 5] =
        ["198.18.0.0/15", "192.0.2.129/32", "2001:db8:a::/47", "2001:db8:b:0:8000::/65", "2001:db8::77/128"];
}
