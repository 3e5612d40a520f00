//! Rules that steer packets to a receive queue of the NIC.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// One ntuple filter. A field that is `None` matches everything.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct QueueRule {
    /// The name of the steering rule. A rule without addresses becomes one filter for each IP family.
    pub name: String,
    pub queue: u32,
    pub is_ipv6: bool,
    /// 6 (TCP), 17 (UDP) or 132 (SCTP).
    pub protocol: u8,
    /// An address and a prefix length.
    pub source: Option<(IpAddr, u8)>,
    pub destination: Option<(IpAddr, u8)>,
    pub source_port: Option<u16>,
    pub destination_port: Option<u16>,
}
