//! The match fields that no table evaluates: `connection`, and those that compile to programs.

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
    /// Validation allows it only at XDP.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connection: Option<Connection>,
}

/// The flows that a rule matches, by what the node has sent on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Connection {
    Unrequested,
    /// Like `Unrequested`, without the packets that are admitted as retries.
    Unknown,
}

impl Patterns {
    pub fn is_empty(&self) -> bool {
        !self.has_programs() && self.connection.is_none()
    }

    pub fn has_programs(&self) -> bool {
        self.is_layer4() || self.pcap.is_some() || !self.queues.is_empty()
    }

    /// Whether a pattern needs the transport header. A `pcap` expression sees later fragments as they are.
    pub fn is_layer4(&self) -> bool {
        self.dns.is_some() || !self.p0f.is_empty()
    }
}
