//! Builds the matches for well-known kinds of traffic.

pub(crate) use sluice_plan::protocol::{TCP, UDP};
use sluice_policy::match_space::{MatchSpace, PacketKind};
use sluice_policy::{IcmpFamily, IcmpMatch, LaterFragments, Match, PortRange, TcpFlags};

pub(crate) const SYN: u8 = 0x02;
pub(crate) const ACK: u8 = 0x10;
/// The default range from which Linux takes the ports of clients (net.ipv4.ip_local_port_range).
pub(crate) const EPHEMERAL: PortRange = PortRange { first: 32_768, last: 60_999 };

/// Traffic with a name for messages.
pub(crate) struct TrafficClass {
    pub name: String,
    pub packets: MatchSpace,
}

impl TrafficClass {
    pub fn new(name: impl Into<String>, matches: Match) -> TrafficClass {
        TrafficClass { name: name.into(), packets: packets_of(&matches) }
    }
}

/// Returns the whole packets and first fragments that match.
pub(crate) fn packets_of(matches: &Match) -> MatchSpace {
    MatchSpace::at_most(matches, LaterFragments::NoMatch).restricted_to(&PacketKind::WITHOUT_LATER_FRAGMENTS)
}

pub(crate) fn protocol(number: u8) -> Match {
    Match { protocols: vec![number], ..Match::default() }
}

pub(crate) fn single_port(port: u16) -> PortRange {
    PortRange { first: port, last: port }
}

pub(crate) fn from_port(number: u8, port: u16) -> Match {
    Match { source_ports: vec![single_port(port)], ..protocol(number) }
}

pub(crate) fn to_port(number: u8, port: u16) -> Match {
    to_ports(number, single_port(port))
}

pub(crate) fn to_ports(number: u8, ports: PortRange) -> Match {
    Match { destination_ports: vec![ports], ..protocol(number) }
}

pub(crate) fn between_ports(number: u8, source: u16, destination: u16) -> Match {
    Match { source_ports: vec![single_port(source)], ..to_port(number, destination) }
}

pub(crate) fn acknowledged(matches: Match) -> Match {
    Match { tcp_flags: Some(TcpFlags { set: ACK, unset: 0 }), ..matches }
}

/// Matches these ICMP types with any code.
pub(crate) fn icmp(family: IcmpFamily, types: &[u8]) -> Match {
    let message = |icmp_type: &u8| IcmpMatch { family, icmp_type: Some(*icmp_type), code: None };
    Match { icmp: types.iter().map(message).collect(), ..Match::default() }
}
