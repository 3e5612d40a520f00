//! A rule's match.

use std::ops::RangeInclusive;

use sluice_crds::{
    Connection as ApiConnection, EtherType, ExtensionHeader as ApiExtension, FragmentKind as ApiFragment,
    IcmpFamily as ApiFamily, IcmpMatch as ApiIcmp, IpOption as ApiOption, MAX_ENTRIES, MAX_FEW_ENTRIES,
    Match as ApiMatch, NumberText, PortRange as ApiPorts, Protocol, TcpFlag, TcpFlagsMatch, VlanMatch,
    nearest, protocol_names,
};
use sluice_policy::pattern::Connection;
use sluice_policy::{
    ExtensionHeader, FragmentKind, IcmpFamily, IcmpMatch, IpOption, Match, PortRange, TcpFlags,
};

use crate::addresses::prefix_set;
use crate::error::Validator;
use crate::macs::macs;
use crate::pattern::patterns;
use crate::payload::payloads;
use crate::{header_words, unsatisfiable};

pub(crate) fn admit(found: &ApiMatch, path: &str, validator: &mut Validator) -> Match {
    let ApiMatch {
        sources,
        destinations,
        source_macs,
        destination_macs,
        vlans,
        ether_types,
        protocols,
        source_ports,
        destination_ports,
        tcp_flags,
        tcp_window,
        icmp,
        length,
        ttl,
        ip_id,
        dscp,
        ecn,
        fragments,
        ip_options,
        extension_headers,
        payload,
        dns,
        p0f,
        pcap,
        queues,
        connection,
    } = found;
    validator.at_most(ip_options.len(), MAX_ENTRIES, &format!("{path}.ipOptions"));
    validator.at_most(extension_headers.len(), MAX_ENTRIES, &format!("{path}.extensionHeaders"));
    let VlanMatch { outer, inner } = vlans.clone().unwrap_or_default();
    if vlans.is_some() && outer.is_empty() && inner.is_empty() {
        validator.reject(format!("{path}.vlans"), "no VLAN ID is set: write outer or inner, or remove vlans");
    }
    validator.at_most(fragments.len(), MAX_ENTRIES, &format!("{path}.fragments"));
    let mut admitted = Match {
        sources: sources.as_ref().map(|set| prefix_set(set, &format!("{path}.sources"), validator)),
        destinations: destinations
            .as_ref()
            .map(|set| prefix_set(set, &format!("{path}.destinations"), validator)),
        source_macs: macs(source_macs, &format!("{path}.sourceMacs"), validator),
        destination_macs: macs(destination_macs, &format!("{path}.destinationMacs"), validator),
        outer_vlan: few_ranges(&outer, &format!("{path}.vlans.outer"), validator),
        inner_vlan: few_ranges(&inner, &format!("{path}.vlans.inner"), validator),
        ether_types: ether_type_numbers(ether_types, &format!("{path}.etherTypes"), validator),
        protocols: numbers(protocols, &format!("{path}.protocols"), validator),
        source_ports: ports(source_ports, &format!("{path}.sourcePorts"), validator),
        destination_ports: ports(destination_ports, &format!("{path}.destinationPorts"), validator),
        tcp_flags: tcp_flags.as_ref().map(|flags| masks(flags, &format!("{path}.tcpFlags"), validator)),
        icmp: icmp_matches(icmp, &format!("{path}.icmp"), validator),
        length: few_ranges(length, &format!("{path}.length"), validator),
        hop_limit: few_ranges(ttl, &format!("{path}.ttl"), validator),
        dscp: few_ranges(dscp, &format!("{path}.dscp"), validator),
        ecn: few_ranges(ecn, &format!("{path}.ecn"), validator),
        fragments: fragments.iter().map(fragment).collect(),
        ip_options: ip_options.iter().map(ip_option).collect(),
        extension_headers: extension_headers.iter().map(extension_header).collect(),
        payload: payloads(payload, &format!("{path}.payload"), validator),
        patterns: patterns(dns.as_ref(), p0f, pcap.as_deref(), path, validator),
    };
    admitted.patterns.queues = few_ranges(queues, &format!("{path}.queues"), validator);
    admitted.patterns.connection = connection.map(|connection| match connection {
        ApiConnection::Unrequested => Connection::Unrequested,
        ApiConnection::Unknown => Connection::Unknown,
    });
    header_words::add(&mut admitted, *tcp_window, *ip_id, path, validator);
    unsatisfiable::check(&admitted, path, validator);
    admitted
}

fn ether_type_numbers(found: &[EtherType], path: &str, validator: &mut Validator) -> Vec<u16> {
    validator.at_most(found.len(), MAX_FEW_ENTRIES, path);
    let parsed = found.iter().enumerate().filter_map(|(index, ether_type)| {
        ether_type.number().map_err(|message| validator.reject(format!("{path}[{index}]"), message)).ok()
    });
    parsed.collect()
}

fn numbers(found: &[Protocol], path: &str, validator: &mut Validator) -> Vec<u8> {
    validator.at_most(found.len(), MAX_ENTRIES, path);
    let mut numbers = Vec::new();
    for (index, protocol) in found.iter().enumerate() {
        match protocol.number() {
            Some(number) => numbers.push(number),
            None => {
                let text = protocol.as_str();
                let iana_name = match text.to_ascii_lowercase().as_str() {
                    "icmpv6" | "icmp6" => Some("IPv6-ICMP"),
                    "ospf" => Some("OSPFIGP"),
                    _ => None,
                };
                let hint = match iana_name.or_else(|| nearest(text, protocol_names())) {
                    Some(near) => format!("did you mean {near}?"),
                    None => "write an IANA name (TCP, UDP, ICMP, IPv6-ICMP, GRE, ESP, SCTP) or a number from \"0\" to \"255\""
                        .to_owned(),
                };
                validator
                    .reject(format!("{path}[{index}]"), format!("\"{text}\" is not an IP protocol: {hint}"));
            }
        }
    }
    numbers
}

fn ports(found: &[ApiPorts], path: &str, validator: &mut Validator) -> Vec<PortRange> {
    validator.at_most(found.len(), MAX_ENTRIES, path);
    let ranges = ranges(found, path, validator).into_iter();
    ranges.map(|range| PortRange { first: *range.start(), last: *range.end() }).collect()
}

/// Of a field of which a rule lists few.
fn few_ranges<T: NumberText>(found: &[T], path: &str, validator: &mut Validator) -> Vec<RangeInclusive<u16>> {
    validator.at_most(found.len(), MAX_FEW_ENTRIES, path);
    ranges(found, path, validator)
}

fn ranges<T: NumberText>(found: &[T], path: &str, validator: &mut Validator) -> Vec<RangeInclusive<u16>> {
    let parsed = found.iter().enumerate().filter_map(|(index, text)| {
        text.range().map_err(|message| validator.reject(format!("{path}[{index}]"), message)).ok()
    });
    parsed.collect()
}

fn masks(found: &TcpFlagsMatch, path: &str, validator: &mut Validator) -> TcpFlags {
    let mask = |flags: &[TcpFlag]| flags.iter().fold(0, |mask, flag| mask | flag_bit(*flag));
    let flags = TcpFlags { set: mask(&found.set), unset: mask(&found.unset) };
    if flags == TcpFlags::default() {
        validator.reject(path, "no flag is listed: write set or unset, or remove tcpFlags");
    }
    if flags.set & flags.unset != 0 {
        validator.reject(path, "a flag cannot be both set and unset: remove it from one of them");
    }
    flags
}

fn flag_bit(flag: TcpFlag) -> u8 {
    match flag {
        TcpFlag::Fin => 1,
        TcpFlag::Syn => 2,
        TcpFlag::Rst => 4,
        TcpFlag::Psh => 8,
        TcpFlag::Ack => 16,
        TcpFlag::Urg => 32,
        TcpFlag::Ece => 64,
        TcpFlag::Cwr => 128,
    }
}

fn icmp_matches(found: &[ApiIcmp], path: &str, validator: &mut Validator) -> Vec<IcmpMatch> {
    validator.at_most(found.len(), MAX_ENTRIES, path);
    for (index, one) in found.iter().enumerate() {
        if one.icmp_type.is_none() && one.code.is_some() {
            validator.reject(format!("{path}[{index}]"), "code requires type: add type");
        }
    }
    let admitted = found.iter().map(|one| IcmpMatch {
        family: match one.family() {
            ApiFamily::IPv4 => IcmpFamily::V4,
            ApiFamily::IPv6 => IcmpFamily::V6,
        },
        icmp_type: one.icmp_type,
        code: one.code,
    });
    admitted.collect()
}

fn fragment(found: &ApiFragment) -> FragmentKind {
    match found {
        ApiFragment::None => FragmentKind::None,
        ApiFragment::First => FragmentKind::First,
        ApiFragment::Later => FragmentKind::Later,
        ApiFragment::Tiny => FragmentKind::Tiny,
        ApiFragment::Any => FragmentKind::Any,
    }
}

fn ip_option(found: &ApiOption) -> IpOption {
    match found {
        ApiOption::Any => IpOption::Any,
        ApiOption::RecordRoute => IpOption::RecordRoute,
        ApiOption::Timestamp => IpOption::Timestamp,
        ApiOption::Security => IpOption::Security,
        ApiOption::Lsrr => IpOption::Lsrr,
        ApiOption::StreamId => IpOption::StreamId,
        ApiOption::Ssrr => IpOption::Ssrr,
        ApiOption::RouterAlert => IpOption::RouterAlert,
        ApiOption::Other => IpOption::Other,
    }
}

fn extension_header(found: &ApiExtension) -> ExtensionHeader {
    match found {
        ApiExtension::Any => ExtensionHeader::Any,
        ApiExtension::HopByHop => ExtensionHeader::HopByHop,
        ApiExtension::Routing => ExtensionHeader::Routing,
        ApiExtension::Fragment => ExtensionHeader::Fragment,
        ApiExtension::Authentication => ExtensionHeader::Authentication,
        ApiExtension::DestinationOptions => ExtensionHeader::DestinationOptions,
        ApiExtension::Mobility => ExtensionHeader::Mobility,
        ApiExtension::Hip => ExtensionHeader::Hip,
        ApiExtension::Shim6 => ExtensionHeader::Shim6,
    }
}
