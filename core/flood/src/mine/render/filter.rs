//! Conditions as the `match` of an XdpFilter rule.

use std::net::IpAddr;

use ipnet::IpNet;
use sluice_crds::{
    AddressMatch, Cidr, DnsMatch, ExtensionHeader, FragmentKind, HexBytes, IcmpFamily, IcmpMatch, IpOption,
    Match, PayloadLayer, PayloadMatch, Protocol, TcpFlag, TcpFlagsMatch,
};

use super::text;
use crate::mine::condition::{Condition, Conditions, MAX_U16};
use crate::mine::field::{Bytes, Field};

pub(crate) fn to_match(conditions: &Conditions, sources: &[IpAddr]) -> Match {
    let mut result = Match::default();
    if !sources.is_empty() {
        let cidrs = sources.iter().map(|source| Cidr(IpNet::from(*source).to_string())).collect();
        result.sources = Some(AddressMatch { cidrs, ..AddressMatch::default() });
    }
    for condition in conditions.iter() {
        add(&mut result, condition, conditions.is_ipv6());
    }
    result.p0f.extend(conditions.signature().map(|signature| signature.to_p0f().to_string().as_str().into()));
    result.dns = conditions.names().map(|names| DnsMatch {
        names: names.patterns().iter().map(|name| name.as_str().into()).collect(),
        types: conditions
            .get(Field::DnsType)
            .map(|kind| text::describe(kind).as_str().into())
            .into_iter()
            .collect(),
        ignore_case: None,
        malformed: false,
    });
    result
}

fn add(result: &mut Match, condition: &Condition, is_ipv6: bool) {
    let value = condition.value().unwrap_or_default();
    match condition.field {
        Field::Family => result.ether_types = vec![if is_ipv6 { "IPv6" } else { "IPv4" }.into()],
        Field::Protocol => result.protocols = condition.values().map(text::protocol).map(Protocol).collect(),
        Field::Extension(number) => result.extension_headers = vec![extension(number)],
        Field::IpOptions => result.ip_options = vec![IpOption::Any],
        Field::Fragment => {
            let kinds = [FragmentKind::None, FragmentKind::First, FragmentKind::Later];
            result.fragments = vec![kinds[value.min(2) as usize]];
        }
        Field::SourcePort => result.source_ports = ranges(condition),
        Field::DestinationPort => result.destination_ports = ranges(condition),
        Field::TcpFlags(mask) => {
            result.tcp_flags =
                Some(TcpFlagsMatch { set: flags(value as u8), unset: flags(mask & !value as u8) });
        }
        Field::Icmp => {
            let family = is_ipv6.then_some(IcmpFamily::IPv6);
            let kinds = text::icmp_kinds(condition).into_iter();
            result.icmp =
                kinds.map(|(kind, code)| IcmpMatch { family, icmp_type: Some(kind), code }).collect();
        }
        Field::Length => result.length = ranges(condition),
        Field::Ttl => result.ttl = ranges(condition),
        Field::IpId => result.ip_id = Some(value as u16),
        Field::TcpWindow => result.tcp_window = Some(value as u16),
        Field::TcpDataOffset | Field::TcpSequence | Field::TcpAcknowledgment => {
            result
                .payload
                .extend(condition.field.tcp_bytes().map(|bytes| entry(PayloadLayer::L4, bytes, value)));
        }
        Field::Payload(bytes) => result.payload.push(entry(PayloadLayer::Payload, bytes, value)),
        Field::DnsType | Field::DnsName | Field::Signature => {}
    }
}

fn ranges<T: for<'t> From<&'t str>>(condition: &Condition) -> Vec<T> {
    let written = condition.ranges.iter().map(|range| match (condition.field, *range) {
        (Field::Length, (first, MAX_U16)) => format!("{first}-"),
        _ => text::range(*range),
    });
    written.map(|range| T::from(&range)).collect()
}

fn entry(from: PayloadLayer, bytes: Bytes, value: u32) -> PayloadMatch {
    let mask = bytes.is_masked().then(|| HexBytes(bytes.hex(bytes.mask)));
    PayloadMatch { from, offset: bytes.offset.into(), value: HexBytes(bytes.hex(value)), mask }
}

fn flags(bits: u8) -> Vec<TcpFlag> {
    use TcpFlag::{Ack, Cwr, Ece, Fin, Psh, Rst, Syn, Urg};
    let all = [Fin, Syn, Rst, Psh, Ack, Urg, Ece, Cwr];
    (0..8).filter(|bit| bits >> bit & 1 == 1).map(|bit| all[bit]).collect()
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
