//! Validates a rule's match.

use std::ops::RangeInclusive;

use sluice_crds::{
    Connection as ApiConnection, EtherType, ExtensionHeader as ApiExtension, FragmentKind as ApiFragment,
    IpOption as ApiOption, MAX_ENTRIES, MAX_FEW_ENTRIES, Match as ApiMatch, NumberText,
    PortRange as ApiPorts, Protocol, TcpFlag, TcpFlagsMatch, VlanMatch, nearest, protocol_names,
};
use sluice_policy::pattern::Connection;
use sluice_policy::{ExtensionHeader, FragmentKind, IpOption, Match, PortRange, TcpFlags};

use crate::addresses::prefix_set;
use crate::error::Validator;
use crate::icmp::icmp_matches;
use crate::macs::macs;
use crate::pattern::patterns;
use crate::payload::payloads;
use crate::{header_words, unsatisfiable};

pub(crate) fn admit(api_match: &ApiMatch, path: &str, validator: &mut Validator) -> Match {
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
    } = api_match;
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
        protocols: protocol_numbers(protocols, &format!("{path}.protocols"), validator),
        source_ports: ports(source_ports, &format!("{path}.sourcePorts"), validator),
        destination_ports: ports(destination_ports, &format!("{path}.destinationPorts"), validator),
        tcp_flags: tcp_flags.as_ref().map(|flags| flag_masks(flags, &format!("{path}.tcpFlags"), validator)),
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

/// `fields` are paths below the rule at `path`.
pub(crate) fn reject_empty_fields(fields: &[String], path: &str, validator: &mut Validator) {
    for field in fields {
        let subject = match field.split('.').nth(1).unwrap_or_default() {
            "sources" | "sourceMacs" => "source",
            "destinations" | "destinationMacs" => "destination",
            "sourcePorts" | "destinationPorts" => "port",
            "protocols" => "protocol",
            "vlans" => "VLAN",
            "" => "packet",
            _ => "value",
        };
        let message = format!("is empty: add a value, or remove the field to match every {subject}");
        validator.reject(format!("{path}.{field}"), message);
    }
}

fn ether_type_numbers(ether_types: &[EtherType], path: &str, validator: &mut Validator) -> Vec<u16> {
    validator.at_most(ether_types.len(), MAX_FEW_ENTRIES, path);
    validator.parse_each(ether_types, path, EtherType::number)
}

fn protocol_numbers(protocols: &[Protocol], path: &str, validator: &mut Validator) -> Vec<u8> {
    validator.at_most(protocols.len(), MAX_ENTRIES, path);
    validator.parse_each(protocols, path, |protocol| {
        protocol.number().ok_or_else(|| unknown_protocol(protocol.as_str()))
    })
}

fn unknown_protocol(text: &str) -> String {
    let suggestion = match text.to_ascii_lowercase().as_str() {
        "icmpv6" | "icmp6" => Some("IPv6-ICMP"),
        "ospf" => Some("OSPFIGP"),
        _ => nearest(text, protocol_names()),
    };
    let hint = match suggestion {
        Some(name) => format!("did you mean {name}?"),
        None => {
            "write an IANA name (TCP, UDP, ICMP, IPv6-ICMP, GRE, ESP, SCTP) or a number from \"0\" to \"255\""
                .to_owned()
        }
    };
    format!("\"{text}\" is not an IP protocol: {hint}")
}

fn ports(texts: &[ApiPorts], path: &str, validator: &mut Validator) -> Vec<PortRange> {
    validator.at_most(texts.len(), MAX_ENTRIES, path);
    let ranges = validator.parse_each(texts, path, NumberText::range).into_iter();
    ranges.map(|range| PortRange { first: *range.start(), last: *range.end() }).collect()
}

/// Parses a list that may have up to [`MAX_FEW_ENTRIES`] ranges.
fn few_ranges<T: NumberText>(texts: &[T], path: &str, validator: &mut Validator) -> Vec<RangeInclusive<u16>> {
    validator.at_most(texts.len(), MAX_FEW_ENTRIES, path);
    validator.parse_each(texts, path, NumberText::range)
}

fn flag_masks(api_flags: &TcpFlagsMatch, path: &str, validator: &mut Validator) -> TcpFlags {
    let mask = |flags: &[TcpFlag]| flags.iter().fold(0, |mask, flag| mask | flag_bit(*flag));
    let flags = TcpFlags { set: mask(&api_flags.set), unset: mask(&api_flags.unset) };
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

fn fragment(kind: &ApiFragment) -> FragmentKind {
    match kind {
        ApiFragment::None => FragmentKind::None,
        ApiFragment::First => FragmentKind::First,
        ApiFragment::Later => FragmentKind::Later,
        ApiFragment::Tiny => FragmentKind::Tiny,
        ApiFragment::Any => FragmentKind::Any,
    }
}

fn ip_option(option: &ApiOption) -> IpOption {
    match option {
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

fn extension_header(header: &ApiExtension) -> ExtensionHeader {
    match header {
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
