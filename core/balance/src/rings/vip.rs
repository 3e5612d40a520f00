//! The key of a ring.

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use sluice_plan::protocol::UDP;

/// A virtual address with the port and protocol that are balanced on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Vip {
    pub address: IpAddr,
    pub port: u16,
    /// 6 TCP, 17 UDP.
    pub protocol: u8,
}

impl Vip {
    pub fn is_udp(&self) -> bool {
        self.protocol == UDP
    }
}

impl fmt::Display for Vip {
    /// Uses the format of counter names: `203.0.113.10:443/TCP`, `[2001:db8::10]:443/UDP`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = std::net::SocketAddr::new(self.address, self.port);
        write!(f, "{address}/{}", if self.is_udp() { "UDP" } else { "TCP" })
    }
}
