//! Matches a packet against the fields of a rule. All fields must match, and an unset field always does.

mod dns;
mod link;
mod p0f;
mod parts;
mod payload;
mod pcap;

use std::net::IpAddr;
use std::ops::RangeInclusive;

use sluice_policy::{
    FragmentKind, IcmpFamily, IcmpMatch, LaterFragments, Match, Patterns, PortRange, PrefixSet, Rule,
    TcpFlags,
};

use crate::context::Sets;
use crate::packet::{Fragment, Packet, Transport, protocol, transport};

pub use dns::DnsQuestion;

/// A field of a rule's match, named as the API names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    Sources,
    Destinations,
    SourceMacs,
    DestinationMacs,
    OuterVlans,
    InnerVlans,
    EtherTypes,
    Protocols,
    Length,
    Ttl,
    Dscp,
    Ecn,
    Fragments,
    IpOptions,
    ExtensionHeaders,
    SourcePorts,
    DestinationPorts,
    TcpFlags,
    Icmp,
    Payload,
    Dns,
    P0f,
    Pcap,
    Queues,
    Connection,
}

/// The result of matching one field of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checked {
    pub field: Field,
    pub fits: bool,
}

/// Lazily evaluates each field that the rule restricts, in the order of [`Field::ALL`].
pub(crate) fn fields<'a>(
    rule: &'a Rule,
    packet: &'a Packet<'_>,
    sets: &'a Sets,
) -> impl Iterator<Item = Checked> + 'a {
    Field::ALL.into_iter().filter_map(|field| Some(Checked { field, fits: field.check(rule, packet, sets)? }))
}

impl Field {
    pub const ALL: [Field; 25] = [
        Field::Sources,
        Field::Destinations,
        Field::SourceMacs,
        Field::DestinationMacs,
        Field::OuterVlans,
        Field::InnerVlans,
        Field::EtherTypes,
        Field::Protocols,
        Field::Length,
        Field::Ttl,
        Field::Dscp,
        Field::Ecn,
        Field::Fragments,
        Field::IpOptions,
        Field::ExtensionHeaders,
        Field::SourcePorts,
        Field::DestinationPorts,
        Field::TcpFlags,
        Field::Icmp,
        Field::Payload,
        Field::Dns,
        Field::P0f,
        Field::Pcap,
        Field::Queues,
        Field::Connection,
    ];

    /// Whether this field of the rule reads a header that later fragments lack.
    pub fn is_layer4(self, rule: &Rule) -> bool {
        match self {
            Field::SourcePorts
            | Field::DestinationPorts
            | Field::TcpFlags
            | Field::Icmp
            | Field::Dns
            | Field::P0f => true,
            Field::Payload => rule.matches.payload.iter().any(|wanted| wanted.from.is_layer4()),
            _ => false,
        }
    }

    /// Returns `None` if the rule does not restrict the field.
    fn check(self, rule: &Rule, packet: &Packet, sets: &Sets) -> Option<bool> {
        let Match {
            sources,
            destinations,
            source_macs,
            destination_macs,
            outer_vlan,
            inner_vlan,
            ether_types,
            protocols,
            source_ports,
            destination_ports,
            tcp_flags,
            icmp,
            length,
            hop_limit,
            dscp,
            ecn,
            fragments,
            ip_options,
            extension_headers,
            payload,
            patterns: Patterns { dns, p0f, pcap, queues, connection },
        } = &rule.matches;
        let lacks_field = self.is_layer4(rule) && packet.is_later_fragment();
        // `laterFragments` decides whether the fields that a later fragment lacks count as matching.
        let accepts_later = rule.later_fragments != LaterFragments::NoMatch;
        let later_matches_ports = accepts_later && transport::may_have_ports(packet.protocol);
        match self {
            Field::Sources => Some(holds(sources.as_ref()?, sets, packet.ip.map(|ip| ip.source))),
            Field::Destinations => {
                Some(holds(destinations.as_ref()?, sets, packet.ip.map(|ip| ip.destination)))
            }
            Field::SourceMacs => {
                non_empty(source_macs).map(|wanted| link::is_mac(wanted, packet.macs.map(|macs| macs.source)))
            }
            Field::DestinationMacs => non_empty(destination_macs)
                .map(|wanted| link::is_mac(wanted, packet.macs.map(|macs| macs.destination))),
            Field::OuterVlans => non_empty(outer_vlan).map(|ids| within(ids, packet.outer_vlan)),
            Field::InnerVlans => non_empty(inner_vlan).map(|ids| within(ids, packet.inner_vlan)),
            Field::EtherTypes => {
                non_empty(ether_types).map(|wanted| link::is_type(wanted, packet.ether_type))
            }
            Field::Length => non_empty(length).map(|ranges| within(ranges, packet.ip.map(|ip| ip.length))),
            Field::Ttl => {
                non_empty(hop_limit).map(|ranges| within(ranges, packet.ip.map(|ip| ip.hop_limit.into())))
            }
            Field::Dscp => non_empty(dscp).map(|ranges| within(ranges, packet.ip.map(|ip| ip.dscp()))),
            Field::Ecn => non_empty(ecn).map(|ranges| within(ranges, packet.ip.map(|ip| ip.ecn()))),
            Field::IpOptions => non_empty(ip_options).map(|wanted| parts::has_option(wanted, packet)),
            Field::ExtensionHeaders => {
                non_empty(extension_headers).map(|wanted| parts::has_extension(wanted, packet))
            }
            Field::Protocols => non_empty(protocols)
                .map(|numbers| packet.protocol.is_some_and(|number| numbers.contains(&number))),
            Field::Fragments => {
                non_empty(fragments).map(|kinds| kinds.iter().any(|kind| is_kind(*kind, packet.fragment)))
            }
            Field::SourcePorts => {
                let port = packet.ports().map(|ports| ports.source);
                non_empty(source_ports)
                    .map(|ranges| if lacks_field { later_matches_ports } else { in_any(ranges, port) })
            }
            Field::DestinationPorts => {
                let port = packet.ports().map(|ports| ports.destination);
                non_empty(destination_ports)
                    .map(|ranges| if lacks_field { later_matches_ports } else { in_any(ranges, port) })
            }
            Field::TcpFlags if lacks_field => {
                tcp_flags.map(|_| accepts_later && transport::may_have_flags(packet.protocol))
            }
            Field::TcpFlags => tcp_flags.as_ref().map(|wanted| fits_flags(wanted, packet)),
            Field::Icmp if lacks_field => {
                non_empty(icmp).map(|wanted| accepts_later && could_be_icmp(wanted, packet))
            }
            Field::Icmp => {
                non_empty(icmp).map(|wanted| wanted.iter().any(|message| fits_icmp(message, packet)))
            }
            Field::Payload => non_empty(payload)
                .map(|wanted| wanted.iter().all(|entry| payload::holds(entry, packet, accepts_later))),
            Field::Dns if lacks_field => {
                dns.as_ref().map(|_| accepts_later && packet.protocol == Some(protocol::UDP))
            }
            Field::Dns => dns.as_ref().map(|wanted| dns::matches(wanted, packet)),
            Field::P0f if lacks_field => {
                non_empty(p0f).map(|_| accepts_later && packet.protocol == Some(protocol::TCP))
            }
            Field::P0f => non_empty(p0f).map(|wanted| p0f::matches(wanted, packet)),
            Field::Pcap => pcap.as_ref().map(|wanted| pcap::matches(wanted, packet)),
            // The interpreter records no flows, so every IP packet counts as unrequested and unknown.
            Field::Connection => connection.map(|_| packet.ip.is_some()),
            Field::Queues => {
                non_empty(queues).map(|wanted| wanted.iter().any(|range| range.contains(&packet.queue)))
            }
        }
    }
}

impl Packet<'_> {
    /// Returns the offset behind the last byte that can affect these patterns.
    pub fn pattern_ends(&self, Patterns { dns, p0f, pcap, queues: _, connection: _ }: &Patterns) -> usize {
        let ends = [
            dns.as_ref().map(|_| dns::reads_up_to(self)),
            self.layers.payload.filter(|_| !p0f.is_empty() && self.protocol == Some(protocol::TCP)),
            pcap.as_ref().map(|wanted| pcap::reads_up_to(wanted, self.frame)),
        ];
        ends.into_iter().flatten().max().unwrap_or(0)
    }
}

fn non_empty<T>(list: &[T]) -> Option<&[T]> {
    (!list.is_empty()).then_some(list)
}

/// A packet without the field does not match.
fn within(ranges: &[RangeInclusive<u16>], value: Option<u16>) -> bool {
    value.is_some_and(|value| ranges.iter().any(|range| range.contains(&value)))
}

/// Whether this later fragment could belong to one of the ICMP messages.
fn could_be_icmp(wanted: &[IcmpMatch], packet: &Packet) -> bool {
    packet.ip.is_some_and(|ip| {
        transport::may_be_icmp(packet.protocol, ip.source)
            && wanted.iter().any(|wanted| is_family(wanted.family, ip.source))
    })
}

/// Whether the address is in a rule's `sources` or `destinations`.
fn holds(wanted: &PrefixSet, sets: &Sets, address: Option<IpAddr>) -> bool {
    let PrefixSet { v4, v6, sets: names, except_v4, except_v6 } = wanted;
    let Some(address) = address else { return false };
    let in_set = |name: &String| {
        let set = sets.get(name).expect("the caller rejects filters with unknown sets");
        set.contains(address)
    };
    let in_prefixes = match address {
        IpAddr::V4(address) => v4.iter().any(|prefix| prefix.contains(&address)),
        IpAddr::V6(address) => v6.iter().any(|prefix| prefix.contains(&address)),
    };
    let is_excepted = match address {
        IpAddr::V4(address) => except_v4.iter().any(|prefix| prefix.contains(&address)),
        IpAddr::V6(address) => except_v6.iter().any(|prefix| prefix.contains(&address)),
    };
    (wanted.is_open() || in_prefixes || names.iter().any(in_set)) && !is_excepted
}

fn in_any(ranges: &[PortRange], port: Option<u16>) -> bool {
    port.is_some_and(|port| ranges.iter().any(|range| range.first <= port && port <= range.last))
}

fn fits_flags(wanted: &TcpFlags, packet: &Packet) -> bool {
    match packet.transport {
        Transport::Tcp { flags, .. } => flags & wanted.set == wanted.set && flags & wanted.unset == 0,
        _ => false,
    }
}

fn fits_icmp(wanted: &IcmpMatch, packet: &Packet) -> bool {
    let (Transport::Icmp { icmp_type, code }, Some(ip)) = (packet.transport, packet.ip) else { return false };
    is_family(wanted.family, ip.source)
        && wanted.icmp_type.is_none_or(|wanted| wanted == icmp_type)
        && wanted.code.is_none_or(|wanted| wanted == code)
}

fn is_family(family: IcmpFamily, address: IpAddr) -> bool {
    match family {
        IcmpFamily::V4 => address.is_ipv4(),
        IcmpFamily::V6 => address.is_ipv6(),
    }
}

fn is_kind(kind: FragmentKind, fragment: Fragment) -> bool {
    match kind {
        FragmentKind::None => fragment == Fragment::Whole,
        FragmentKind::First => matches!(fragment, Fragment::First { .. }),
        FragmentKind::Later => matches!(fragment, Fragment::Later { .. }),
        FragmentKind::Tiny => {
            matches!(fragment, Fragment::First { tiny: true } | Fragment::Later { tiny: true })
        }
        FragmentKind::Any => fragment != Fragment::Whole,
    }
}
