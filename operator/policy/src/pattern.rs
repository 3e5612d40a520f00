//! The match fields that compile to programs: `dns`, `p0f`, `pcap` and `queues`.

mod dns;
mod p0f;
mod pcap;

use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

pub use dns::{DnsLabel, DnsMatch, DnsName};
pub use p0f::*;
pub use pcap::{ClassicInstruction, PcapFilter};

/// Every pattern that is set must match.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Patterns {
    /// Matches only UDP. Validation rejects it together with `p0f`, and with protocols that lack UDP.
    pub dns: Option<DnsMatch>,
    /// Any of the signatures. They match only TCP.
    pub p0f: Vec<P0fSignature>,
    pub pcap: Option<PcapFilter>,
    /// Receive queues. Validation allows them only at XDP.
    pub queues: Vec<RangeInclusive<u16>>,
}

impl Patterns {
    pub fn is_empty(&self) -> bool {
        !self.is_layer4() && self.pcap.is_none() && self.queues.is_empty()
    }

    /// Whether a pattern needs the transport header. A `pcap` expression sees later fragments as they are.
    pub fn is_layer4(&self) -> bool {
        self.dns.is_some() || !self.p0f.is_empty()
    }
}
