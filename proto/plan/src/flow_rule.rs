//! A BGP FlowSpec rule (RFC 8955, RFC 8956) that discards packets.

use std::fmt;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

const TCP_FLAGS: [&str; 8] = ["FIN", "SYN", "RST", "PSH", "ACK", "URG", "ECE", "CWR"];

/// Inclusive ranges, of which one must match. An empty list matches every packet.
pub type FlowRanges = Vec<(u16, u16)>;

/// Whether a packet with this value satisfies a component.
pub fn flow_allows(ranges: &[(u16, u16)], value: u16) -> bool {
    ranges.is_empty() || ranges.iter().any(|(first, last)| (*first..=*last).contains(&value))
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FlowRule {
    pub destination: IpNet,
    /// Has the IP family of `destination`.
    pub source: Option<IpNet>,
    pub protocols: FlowRanges,
    pub destination_ports: FlowRanges,
    pub source_ports: FlowRanges,
    pub icmp_types: FlowRanges,
    pub icmp_codes: FlowRanges,
    /// TCP flags that must all be set.
    pub tcp_set: u8,
    /// TCP flags that must all be clear.
    pub tcp_unset: u8,
    /// The length of the IP packet, including its header.
    pub lengths: FlowRanges,
    pub dscp: FlowRanges,
    /// Empty for every packet.
    pub fragments: Vec<FlowFragment>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FlowFragment {
    /// Not a fragment.
    None,
    First,
    Later,
}

impl fmt::Display for FlowRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ranges = |ranges: &FlowRanges| -> Vec<String> {
            let describe = |(first, last): &(u16, u16)| {
                if first == last { first.to_string() } else { format!("{first}-{last}") }
            };
            ranges.iter().map(describe).collect()
        };
        let flags = |mask: u8, sign: &'static str| {
            (0..8).filter(move |bit| mask >> bit & 1 == 1).map(move |bit| format!("{sign}{}", TCP_FLAGS[bit]))
        };
        let components = [
            ("source", self.source.iter().map(IpNet::to_string).collect()),
            ("protocol", ranges(&self.protocols)),
            ("destination-port", ranges(&self.destination_ports)),
            ("source-port", ranges(&self.source_ports)),
            ("icmp-type", ranges(&self.icmp_types)),
            ("icmp-code", ranges(&self.icmp_codes)),
            ("tcp-flags", flags(self.tcp_set, "").chain(flags(self.tcp_unset, "!")).collect()),
            ("length", ranges(&self.lengths)),
            ("dscp", ranges(&self.dscp)),
            ("fragment", self.fragments.iter().map(|kind| format!("{kind:?}")).collect()),
        ];
        write!(f, "destination {}", self.destination)?;
        for (name, values) in components {
            if !values.is_empty() {
                write!(f, " {name} {}", values.join(","))?;
            }
        }
        Ok(())
    }
}
