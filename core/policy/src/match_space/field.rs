//! The table that describes each field of the normal form.

use sluice_plan::protocol::{ICMP, ICMPV6, SCTP, TCP, UDP};

use super::packet_kind::PacketKind;
use super::{accepted, tokens, value};
use crate::filter::Match;
use crate::pattern::Patterns;
use crate::ranges::Ranges;

const DCCP: u8 = 33;
const UDP_LITE: u8 = 136;
const PROTOCOLS_WITH_PORTS: [u8; 5] = [TCP, UDP, DCCP, SCTP, UDP_LITE];

const IPV4: u128 = 0x0800;
const IPV6: u128 = 0x86dd;
/// Smaller values are lengths (IEEE 802.3).
const FIRST_ETHER_TYPE: u128 = 0x0600;

/// A property of a packet, as one number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    Source,
    Destination,
    Protocol,
    Fragment,
    SourcePort,
    DestinationPort,
    TcpFlags,
    /// The type in the high byte and the code in the low byte.
    Icmp,
    Length,
    HopLimit,
    /// DSCP and ECN.
    TrafficClass,
    OuterVlan,
    InnerVlan,
    EtherType,
    SourceMac,
    DestinationMac,
    IpOptions,
    ExtensionHeaders,
    Payload,
    DnsName,
    DnsType,
    P0f,
    /// `pcap`, `queues` and `connection` together.
    Opaque,
}

/// The header that a packet needs in order to have a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Header {
    /// Every frame has the field.
    Any,
    Ip,
    Ipv4,
    Ipv6,
    /// The header of one of these protocols.
    Transport(&'static [u8]),
}

/// One row of the table.
struct Description {
    header: Header,
    /// The values that occur in packets with the header.
    values: fn(PacketKind) -> Ranges,
    is_restricted: fn(&Match) -> bool,
    /// The values that a match accepts, if it restricts the field.
    accepted: fn(&Match, PacketKind) -> Ranges,
}

impl Field {
    pub const ALL: [Field; 23] = [
        Field::Source,
        Field::Destination,
        Field::Protocol,
        Field::Fragment,
        Field::SourcePort,
        Field::DestinationPort,
        Field::TcpFlags,
        Field::Icmp,
        Field::Length,
        Field::HopLimit,
        Field::TrafficClass,
        Field::OuterVlan,
        Field::InnerVlan,
        Field::EtherType,
        Field::SourceMac,
        Field::DestinationMac,
        Field::IpOptions,
        Field::ExtensionHeaders,
        Field::Payload,
        Field::DnsName,
        Field::DnsType,
        Field::P0f,
        Field::Opaque,
    ];

    /// Yields the fields on which a match has a condition.
    pub fn restricted_by(matches: &Match) -> impl Iterator<Item = Field> {
        Field::ALL.into_iter().filter(|field| field.is_restricted(matches))
    }

    pub fn header(self) -> Header {
        self.description().header
    }

    pub fn is_restricted(self, matches: &Match) -> bool {
        (self.description().is_restricted)(matches)
    }

    /// Returns the values that occur in packets of this kind. A field that they lack has the single value 0.
    pub fn values(self, kind: PacketKind) -> Ranges {
        if self.header().is_in(kind) { (self.description().values)(kind) } else { Ranges::single(0) }
    }

    /// Returns the values that a match lists for this field, or `None` if it accepts any. Other fields do not narrow the
    /// result, and an address set counts as every address. Only addresses, ICMP and the payload depend on `kind`.
    pub fn accepted(self, matches: &Match, kind: PacketKind) -> Option<Ranges> {
        if !self.is_restricted(matches) {
            return None;
        }
        Some((self.description().accepted)(matches, kind))
    }

    /// Whether the values are hashes of patterns. Different hashes can stand for the same packet.
    pub(super) fn holds_tokens(self) -> bool {
        matches!(self, Field::Payload | Field::DnsName | Field::P0f | Field::Opaque)
    }

    fn description(self) -> &'static Description {
        match self {
            Field::Source => &Description {
                header: Header::Ip,
                values: accepted::all_addresses,
                is_restricted: |matches| matches.sources.is_some(),
                accepted: |matches, kind| accepted::possible_addresses(matches.sources.as_ref(), kind),
            },
            Field::Destination => &Description {
                header: Header::Ip,
                values: accepted::all_addresses,
                is_restricted: |matches| matches.destinations.is_some(),
                accepted: |matches, kind| accepted::possible_addresses(matches.destinations.as_ref(), kind),
            },
            Field::Protocol => &Description {
                header: Header::Ip,
                values: all_protocols,
                is_restricted: |matches| !matches.protocols.is_empty(),
                accepted: |matches, _| accepted::numbers(&matches.protocols),
            },
            Field::Fragment => &Description {
                header: Header::Any,
                values: all_fragments,
                is_restricted: |matches| !matches.fragments.is_empty(),
                accepted: |matches, _| accepted::fragments(&matches.fragments),
            },
            Field::SourcePort => &Description {
                header: Header::Transport(&PROTOCOLS_WITH_PORTS),
                values: |_| Ranges::between(0, value::NO_PORT),
                is_restricted: |matches| !matches.source_ports.is_empty(),
                accepted: |matches, _| accepted::ports(&matches.source_ports),
            },
            Field::DestinationPort => &Description {
                header: Header::Transport(&PROTOCOLS_WITH_PORTS),
                values: |_| Ranges::between(0, value::NO_PORT),
                is_restricted: |matches| !matches.destination_ports.is_empty(),
                accepted: |matches, _| accepted::ports(&matches.destination_ports),
            },
            Field::TcpFlags => &Description {
                header: Header::Transport(&[TCP]),
                values: |_| Ranges::between(0, value::NO_FLAGS),
                is_restricted: |matches| matches.tcp_flags.is_some(),
                accepted: |matches, _| accepted::tcp_flags(matches.tcp_flags.unwrap_or_default()),
            },
            Field::Icmp => &Description {
                header: Header::Transport(&[ICMP, ICMPV6]),
                values: |_| Ranges::between(0, value::NO_ICMP),
                is_restricted: |matches| !matches.icmp.is_empty(),
                accepted: |matches, kind| accepted::icmp(&matches.icmp, kind),
            },
            Field::Length => &Description {
                header: Header::Ip,
                values: |_| Ranges::between(0, u16::MAX.into()),
                is_restricted: |matches| !matches.length.is_empty(),
                accepted: |matches, _| accepted::ranges(&matches.length),
            },
            Field::HopLimit => &Description {
                header: Header::Ip,
                values: |_| Ranges::between(0, u8::MAX.into()),
                is_restricted: |matches| !matches.hop_limit.is_empty(),
                accepted: |matches, _| accepted::ranges(&matches.hop_limit),
            },
            Field::TrafficClass => &Description {
                header: Header::Ip,
                values: |_| Ranges::between(0, u8::MAX.into()),
                is_restricted: |matches| !matches.dscp.is_empty() || !matches.ecn.is_empty(),
                accepted: |matches, _| accepted::traffic_classes(&matches.dscp, &matches.ecn),
            },
            Field::OuterVlan => &Description {
                header: Header::Any,
                values: |_| Ranges::between(0, value::TRUNCATED_VLAN),
                is_restricted: |matches| !matches.outer_vlan.is_empty(),
                accepted: |matches, _| accepted::ranges(&matches.outer_vlan),
            },
            Field::InnerVlan => &Description {
                header: Header::Any,
                values: |_| Ranges::between(0, value::TRUNCATED_VLAN),
                is_restricted: |matches| !matches.inner_vlan.is_empty(),
                accepted: |matches, _| accepted::ranges(&matches.inner_vlan),
            },
            Field::EtherType => &Description {
                header: Header::Any,
                values: all_ether_types,
                is_restricted: |matches| !matches.ether_types.is_empty(),
                accepted: |matches, _| accepted::numbers(&matches.ether_types),
            },
            Field::SourceMac => &Description {
                header: Header::Any,
                values: |_| Ranges::between(0, value::NO_MAC),
                is_restricted: |matches| !matches.source_macs.is_empty(),
                accepted: |matches, _| accepted::macs(&matches.source_macs),
            },
            Field::DestinationMac => &Description {
                header: Header::Any,
                values: |_| Ranges::between(0, value::NO_MAC),
                is_restricted: |matches| !matches.destination_macs.is_empty(),
                accepted: |matches, _| accepted::macs(&matches.destination_macs),
            },
            Field::IpOptions => &Description {
                header: Header::Ipv4,
                values: |_| Ranges::between(0, value::MAX_IP_OPTIONS),
                is_restricted: |matches| !matches.ip_options.is_empty(),
                accepted: |matches, _| accepted::ip_options(&matches.ip_options),
            },
            Field::ExtensionHeaders => &Description {
                header: Header::Ipv6,
                values: |_| Ranges::between(0, value::MAX_EXTENSION_HEADERS),
                is_restricted: |matches| !matches.extension_headers.is_empty(),
                accepted: |matches, _| accepted::extension_headers(&matches.extension_headers),
            },
            Field::Payload => &Description {
                header: Header::Any,
                values: |_| tokens::all(),
                is_restricted: |matches| !matches.payload.is_empty(),
                accepted: |matches, kind| tokens::payload(&matches.payload, kind),
            },
            Field::DnsName => &Description {
                header: Header::Transport(&[UDP]),
                values: |_| tokens::all(),
                is_restricted: |matches| matches.patterns.dns.is_some(),
                accepted: |matches, _| {
                    matches.patterns.dns.as_ref().map_or_else(tokens::all, tokens::dns_names)
                },
            },
            Field::DnsType => &Description {
                header: Header::Transport(&[UDP]),
                values: |_| tokens::all(),
                is_restricted: |matches| matches.patterns.dns.is_some(),
                accepted: |matches, _| {
                    matches.patterns.dns.as_ref().map_or_else(tokens::all, tokens::dns_types)
                },
            },
            Field::P0f => &Description {
                header: Header::Transport(&[TCP]),
                values: |_| tokens::all(),
                is_restricted: |matches| !matches.patterns.p0f.is_empty(),
                accepted: |matches, _| tokens::p0f(&matches.patterns.p0f),
            },
            Field::Opaque => &Description {
                header: Header::Any,
                values: |_| tokens::all(),
                is_restricted: |matches| tokens::has_opaque(&matches.patterns),
                accepted: |matches, _| tokens::opaque(&matches.patterns),
            },
        }
    }
}

// A new field of a match does not compile until it is listed here. It also needs a place in the table above.
const _: fn(Match) = |matches| {
    let Match {
        sources: _,
        destinations: _,
        source_macs: _,
        destination_macs: _,
        outer_vlan: _,
        inner_vlan: _,
        ether_types: _,
        protocols: _,
        source_ports: _,
        destination_ports: _,
        tcp_flags: _,
        icmp: _,
        length: _,
        hop_limit: _,
        dscp: _,
        ecn: _,
        fragments: _,
        ip_options: _,
        extension_headers: _,
        payload: _,
        patterns: Patterns { dns: _, p0f: _, pcap: _, queues: _, connection: _ },
    } = matches;
};

impl Header {
    /// Whether packets of this kind can have the header.
    pub fn is_in(self, kind: PacketKind) -> bool {
        match self {
            Header::Any => true,
            Header::Ip => kind != PacketKind::NoIp,
            Header::Ipv4 => kind.is_v4(),
            Header::Ipv6 => kind.is_v6(),
            Header::Transport(_) => matches!(kind, PacketKind::V4 | PacketKind::V6),
        }
    }
}

fn all_protocols(kind: PacketKind) -> Ranges {
    let last = if kind.is_v6() { value::UNKNOWN_PROTOCOL } else { u8::MAX.into() };
    Ranges::between(0, last)
}

fn all_fragments(kind: PacketKind) -> Ranges {
    match kind {
        PacketKind::NoIp => Ranges::single(value::WHOLE),
        PacketKind::V4 | PacketKind::V6 => Ranges::between(value::WHOLE, value::FIRST_TINY),
        PacketKind::LaterV4 | PacketKind::LaterV6 => Ranges::between(value::LATER, value::LATER_TINY),
    }
}

fn all_ether_types(kind: PacketKind) -> Ranges {
    match kind {
        PacketKind::NoIp => Ranges::between(FIRST_ETHER_TYPE, value::NO_ETHER_TYPE),
        PacketKind::V4 | PacketKind::LaterV4 => Ranges::single(IPV4),
        PacketKind::V6 | PacketKind::LaterV6 => Ranges::single(IPV6),
    }
}
