//! The addresses of a health check's way through the tunnel.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use sluice_abi::{Address, NextHop, Target, target};

/// The way to a VIP on one backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tunnel {
    pub backend: IpAddr,
    pub hop: NextHop,
    pub is_gue: bool,
    /// The source of the inner packets. It has the VIP's family.
    pub local: IpAddr,
    pub vip: SocketAddr,
}

impl Tunnel {
    pub fn target(&self) -> Target {
        let family = if self.backend.is_ipv6() { target::IPV6 } else { 0 };
        let encapsulation = if self.is_gue { target::GUE } else { 0 };
        let flags = family | encapsulation;
        Target { address: to_abi(self.backend), hop: self.hop, flags, ..Target::default() }
    }

    /// Returns the size in bytes of the largest inner packet.
    pub fn mtu(&self) -> usize {
        inner_mtu(&self.target())
    }
}

impl fmt::Display for Tunnel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {} tunnel to {}", if self.is_gue { "GUE" } else { "IPIP" }, self.backend)
    }
}

pub fn inner_mtu(target: &Target) -> usize {
    usize::from(target.hop.mtu).saturating_sub(target.overhead() as usize)
}

/// Returns an address in the program's form, which maps IPv4 into IPv6.
pub fn to_abi(address: IpAddr) -> Address {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}

/// The inverse of [`to_abi`].
pub fn from_abi(address: Address) -> IpAddr {
    Ipv6Addr::from(address).to_canonical()
}
