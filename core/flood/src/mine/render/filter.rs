//! Conditions as the match of a rule.

use std::net::IpAddr;

use sluice_plan::protocol::TCP;
use sluice_policy::pattern::DnsMatch;
use sluice_policy::{
    ExtensionHeader, FragmentKind, IcmpFamily, IcmpMatch, IpOption, Layer, Match, PayloadMatch, PortRange,
    TcpFlags,
};

use super::text;
use crate::mine::condition::{Condition, Conditions};
use crate::mine::field::{Bytes, Field};

const IPV4: u16 = 0x0800;
const IPV6: u16 = 0x86dd;

pub(crate) fn to_match(conditions: &Conditions, sources: &[IpAddr]) -> Match {
    let sources = (!sources.is_empty()).then(|| sources.iter().copied().collect());
    let mut matches = Match { sources, ..Match::default() };
    for condition in conditions.iter() {
        add(&mut matches, condition, conditions.is_ipv6());
    }
    // These two entries come last, as in a validated filter. The order is part of the filter's hash.
    if let Some(window) = conditions.value(Field::TcpWindow) {
        matches.protocols = vec![TCP];
        matches.payload.push(PayloadMatch::tcp_window(window as u16));
    }
    if let Some(id) = conditions.value(Field::IpId) {
        matches.ether_types = vec![IPV4];
        matches.payload.push(PayloadMatch::ip_id(id as u16));
    }
    matches.patterns.p0f.extend(conditions.signature().map(|signature| signature.to_p0f()));
    matches.patterns.dns = conditions.names().map(|names| DnsMatch {
        names: names.patterns(),
        types: conditions.value(Field::DnsType).map(|kind| kind as u16).into_iter().collect(),
        ignore_case: true,
        malformed: false,
    });
    matches
}

fn add(matches: &mut Match, condition: &Condition, is_ipv6: bool) {
    let value = condition.value().unwrap_or_default();
    let ranges = || condition.ranges.iter().map(|&(first, last)| first as u16..=last as u16);
    let ports = || ranges().map(|range| PortRange { first: *range.start(), last: *range.end() }).collect();
    match condition.field {
        Field::Family => matches.ether_types = vec![if is_ipv6 { IPV6 } else { IPV4 }],
        Field::Protocol => matches.protocols = condition.values().map(|number| number as u8).collect(),
        Field::Extension(number) => matches.extension_headers = vec![extension(number)],
        Field::IpOptions => matches.ip_options = vec![IpOption::Any],
        Field::Fragment => {
            let kinds = [FragmentKind::None, FragmentKind::First, FragmentKind::Later];
            matches.fragments = vec![kinds[value.min(2) as usize]];
        }
        Field::SourcePort => matches.source_ports = ports(),
        Field::DestinationPort => matches.destination_ports = ports(),
        Field::TcpFlags(mask) => {
            matches.tcp_flags = Some(TcpFlags { set: value as u8, unset: mask & !(value as u8) })
        }
        Field::Icmp => {
            let family = if is_ipv6 { IcmpFamily::V6 } else { IcmpFamily::V4 };
            let kinds = text::icmp_kinds(condition).into_iter();
            matches.icmp =
                kinds.map(|(kind, code)| IcmpMatch { family, icmp_type: Some(kind), code }).collect();
        }
        Field::Length => matches.length = ranges().collect(),
        Field::Ttl => matches.hop_limit = ranges().collect(),
        Field::TcpDataOffset | Field::TcpSequence | Field::TcpAcknowledgment => {
            matches.payload.extend(condition.field.tcp_bytes().map(|bytes| entry(Layer::L4, bytes, value)));
        }
        Field::Payload(bytes) => matches.payload.push(entry(Layer::Payload, bytes, value)),
        Field::IpId | Field::TcpWindow | Field::DnsType | Field::DnsName | Field::Signature => {}
    }
}

fn entry(from: Layer, bytes: Bytes, value: u32) -> PayloadMatch {
    let low_bytes = |number: u32| number.to_be_bytes()[4 - usize::from(bytes.width)..].to_vec();
    PayloadMatch { from, offset: bytes.offset.into(), value: low_bytes(value), mask: low_bytes(bytes.mask) }
}

fn extension(number: u8) -> ExtensionHeader {
    match number {
        0 => ExtensionHeader::HopByHop,
        43 => ExtensionHeader::Routing,
        44 => ExtensionHeader::Fragment,
        51 => ExtensionHeader::Authentication,
        60 => ExtensionHeader::DestinationOptions,
        135 => ExtensionHeader::Mobility,
        139 => ExtensionHeader::Hip,
        _ => ExtensionHeader::Shim6,
    }
}
