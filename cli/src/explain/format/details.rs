//! Formats the Ethernet, IP header and payload fields of packets and rules.

use std::ops::RangeInclusive;

use sluice_interpret::Field;
use sluice_interpret::packet::Packet;
use sluice_policy::{ExtensionHeader, IpOption, MacMatch, Match, NO_VLAN, PayloadMatch};

/// Returns the packet's value for the field.
pub fn packet_value(field: Field, packet: &Packet) -> Option<String> {
    match field {
        Field::SourceMacs => packet.macs.map(|macs| octets(macs.source)),
        Field::DestinationMacs => packet.macs.map(|macs| octets(macs.destination)),
        Field::OuterVlans => packet.outer_vlan.map(vlan_id),
        Field::InnerVlans => packet.inner_vlan.map(vlan_id),
        Field::EtherTypes => packet.ether_type.map(ether_type),
        Field::Length => packet.ip.map(|ip| ip.length.to_string()),
        Field::Ttl => packet.ip.map(|ip| ip.hop_limit.to_string()),
        Field::Dscp => packet.ip.map(|ip| ip.dscp().to_string()),
        Field::Ecn => packet.ip.map(|ip| ip.ecn().to_string()),
        Field::IpOptions => match &packet.options {
            Some(options) if options.present && options.kinds.is_empty() => Some("padding".to_owned()),
            Some(options) if options.present => Some(numbers(&options.kinds)),
            _ => None,
        },
        Field::ExtensionHeaders => match &packet.extensions {
            Some(headers) if !headers.is_empty() => Some(numbers(headers)),
            _ => None,
        },
        _ => None,
    }
}

/// Returns the packet's bytes at the offset of each payload match, in the rule's order.
pub fn packet_bytes(payload_matches: &[PayloadMatch], packet: &Packet) -> Option<String> {
    let values: Vec<Option<&[u8]>> =
        payload_matches.iter().map(|payload_match| packet.bytes_at(payload_match)).collect();
    if values.iter().all(Option::is_none) {
        return None;
    }
    let texts: Vec<String> =
        values.into_iter().map(|bytes| bytes.map_or("none".to_owned(), hex_literal)).collect();
    Some(texts.join(", "))
}

/// Returns the rule's conditions on the field. Payload conditions must all match; for other fields, one is enough.
pub fn wanted(field: Field, matches: &Match) -> Vec<String> {
    match field {
        Field::SourceMacs => matches.source_macs.iter().map(mac).collect(),
        Field::DestinationMacs => matches.destination_macs.iter().map(mac).collect(),
        Field::OuterVlans => matches.outer_vlan.iter().map(vlan_range).collect(),
        Field::InnerVlans => matches.inner_vlan.iter().map(vlan_range).collect(),
        Field::EtherTypes => matches.ether_types.iter().map(|number| ether_type(*number)).collect(),
        Field::Length => matches.length.iter().map(range).collect(),
        Field::Ttl => matches.hop_limit.iter().map(range).collect(),
        Field::Dscp => matches.dscp.iter().map(range).collect(),
        Field::Ecn => matches.ecn.iter().map(range).collect(),
        Field::IpOptions => matches.ip_options.iter().map(|option| option_name(*option).to_owned()).collect(),
        Field::ExtensionHeaders => {
            matches.extension_headers.iter().map(|header| header_name(*header).to_owned()).collect()
        }
        Field::Payload => matches.payload.iter().map(payload_condition).collect(),
        _ => Vec::new(),
    }
}

fn octets(octets: [u8; 6]) -> String {
    octets.map(|octet| format!("{octet:02x}")).join(":")
}

fn mac(wanted: &MacMatch) -> String {
    match wanted.mask {
        [0xff, 0xff, 0xff, 0xff, 0xff, 0xff] => octets(wanted.address),
        mask => format!("{}/{}", octets(wanted.address), octets(mask)),
    }
}

fn payload_condition(wanted: &PayloadMatch) -> String {
    let PayloadMatch { from, offset, value, mask } = wanted;
    let masked =
        if mask.iter().all(|byte| *byte == 0xff) { String::new() } else { format!("/{}", hex_literal(mask)) };
    format!("{from:?}+{offset} {}{masked}", hex_literal(value))
}

fn hex_literal(bytes: &[u8]) -> String {
    format!("0x{}", hex::encode(bytes))
}

fn vlan_id(number: u16) -> String {
    if number == NO_VLAN { "none".to_owned() } else { number.to_string() }
}

fn vlan_range(wanted: &RangeInclusive<u16>) -> String {
    if wanted.start() == wanted.end() { vlan_id(*wanted.start()) } else { range(wanted) }
}

fn ether_type(number: u16) -> String {
    format!("{number:#06x}")
}

pub fn range(range: &RangeInclusive<u16>) -> String {
    if range.start() == range.end() {
        range.start().to_string()
    } else {
        format!("{}-{}", range.start(), range.end())
    }
}

/// Lists the numbers of IP options or extension headers.
fn numbers(numbers: &[u8]) -> String {
    let numbers: Vec<String> = numbers.iter().map(ToString::to_string).collect();
    format!("number {}", numbers.join(", "))
}

fn option_name(option: IpOption) -> &'static str {
    match option {
        IpOption::Any => "Any",
        IpOption::RecordRoute => "RecordRoute",
        IpOption::Timestamp => "Timestamp",
        IpOption::Security => "Security",
        IpOption::Lsrr => "LSRR",
        IpOption::StreamId => "StreamId",
        IpOption::Ssrr => "SSRR",
        IpOption::RouterAlert => "RouterAlert",
        IpOption::Other => "Other",
    }
}

fn header_name(header: ExtensionHeader) -> &'static str {
    match header {
        ExtensionHeader::Any => "Any",
        ExtensionHeader::HopByHop => "HopByHop",
        ExtensionHeader::Routing => "Routing",
        ExtensionHeader::Fragment => "Fragment",
        ExtensionHeader::Authentication => "Authentication",
        ExtensionHeader::DestinationOptions => "DestinationOptions",
        ExtensionHeader::Mobility => "Mobility",
        ExtensionHeader::Hip => "HIP",
        ExtensionHeader::Shim6 => "Shim6",
    }
}
