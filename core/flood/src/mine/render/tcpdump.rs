//! Conditions as a pcap-filter expression.

mod signature;

use std::net::IpAddr;

use crate::mine::condition::{Condition, Conditions, MAX_U16};
use crate::mine::field::{Bytes, Field};
use crate::mine::packet::{Chain, DCCP, Fragment, ICMP, ICMPV6, PORTED, SCTP, TCP, UDP};

const IPV4_HEADER: &str = "(ip[0] & 0xf) * 4";
const IPV6_HEADER_BYTES: u32 = 40;
/// A term that matches no packet.
const NO_PACKET: &str = "len = 0";

/// Returns `None` if no expression selects exactly the same packets.
pub(crate) fn tcpdump(conditions: &Conditions, sources: &[IpAddr], chains: &[Chain]) -> Option<String> {
    let has_fixed_offsets =
        conditions.signature().is_none_or(|signature| signature::is_expressible(&signature.stack));
    if conditions.names().is_some_and(|names| names.on_the_wire().is_none()) || !has_fixed_offsets {
        return None;
    }
    let mut terms = vec![if conditions.is_ipv6() { "ip6" } else { "ip" }.to_owned()];
    terms.extend(any(sources.iter().map(|source| format!("src host {source}")).collect()));
    if !conditions.is_ipv6() {
        terms.extend(Writer { conditions, chain: None }.terms().unwrap_or_default());
        return Some(terms.join(" and "));
    }
    let other_chains = chains.iter().copied().filter(|chain| *chain != Chain::PLAIN);
    let mut alternatives = Vec::new();
    for chain in std::iter::once(Chain::PLAIN).chain(other_chains) {
        let writer = Writer { conditions, chain: Some(chain) };
        if let Some(chain_terms) = writer.terms() {
            alternatives.push(chain_terms.join(" and "));
        }
    }
    match &alternatives[..] {
        [only] => terms.push(only.clone()),
        several => terms.extend(any(several.iter().map(|alternative| format!("({alternative})")).collect())),
    }
    Some(terms.join(" and "))
}

/// Writes the terms for IPv4, or for a single IPv6 header chain.
struct Writer<'a> {
    conditions: &'a Conditions,
    /// `None` for IPv4.
    chain: Option<Chain>,
}

impl Writer<'_> {
    /// Returns the terms that must all hold, or `None` if no packet with this chain matches.
    fn terms(&self) -> Option<Vec<String>> {
        let mut terms = Vec::new();
        if let Some(number) = self.chain.and_then(|chain| chain.first_extension) {
            terms.push(format!("ip6[6] = {number}"));
        }
        let mut reads_transport = false;
        for condition in self.conditions.iter() {
            if !reads_transport && is_transport(condition.field) {
                reads_transport = true;
                terms.extend(self.without_later_fragments());
            }
            terms.extend(self.term(condition)?);
        }
        Some(terms)
    }

    /// Like [`Writer::terms`], for one condition.
    fn term(&self, condition: &Condition) -> Option<Vec<String>> {
        let ip = |v4: &str, v6: &str| compare(if self.chain.is_some() { v6 } else { v4 }, condition);
        let transport = |bytes| compare(&self.load(bytes, None), condition);
        let term = match (condition.field, self.chain) {
            (Field::Family, _) => return Some(Vec::new()),
            (Field::Extension(_), chain) => return chain?.first_extension.map(|_| Vec::new()),
            (Field::Fragment, _) => return self.fragment(condition.value()?),
            (Field::Protocol, chain) => {
                ip("ip[9]", &format!("ip6[{}]", chain.unwrap_or(Chain::PLAIN).protocol_at))
            }
            (Field::IpOptions, _) => "ip[0] & 0xf > 5".to_owned(),
            (Field::Length, Some(_)) => compare_with_bias("ip6[4:2]", condition, IPV6_HEADER_BYTES),
            (Field::Length, None) => compare("ip[2:2]", condition),
            (Field::Ttl, _) => ip("ip[8]", "ip6[7]"),
            (Field::IpId, _) => compare("ip[4:2]", condition),
            (Field::SourcePort | Field::Icmp, _) => transport(Bytes::at(0, 2)),
            (Field::DestinationPort, _) => transport(Bytes::at(2, 2)),
            (Field::TcpFlags(mask), _) => transport(Bytes { offset: 13, width: 1, mask: mask.into() }),
            (Field::Payload(bytes), _) => return Some(self.payload(bytes, condition.value()?)),
            (Field::Signature, _) => return Some(self.signature(self.conditions.signature()?)),
            (Field::DnsType, _) => return Some(Vec::new()),
            (Field::DnsName, _) => return self.question(),
            (field, _) => transport(field.tcp_bytes()?),
        };
        Some(vec![term])
    }

    /// Compares the first DNS question with one name in any case, and with its type if there is a condition on that.
    fn question(&self) -> Option<Vec<String>> {
        // The offsets count from the UDP header.
        const QUESTION_COUNT: u16 = 8 + 4;
        const NAME: u16 = 8 + 12;
        const LOWER_CASE_BIT: u8 = 0x20;
        let load = |offset: u16, width: usize| match self.chain {
            Some(chain) => format!("ip6[{}:{width}]", chain.transport_at + offset),
            None => format!("udp[{offset}:{width}]"),
        };
        let name = self.conditions.names()?.on_the_wire()?;
        // A load has one, two or four bytes.
        let words = name.chunks(4).flat_map(|word| word.chunks(if word.len() == 3 { 2 } else { 4 }));

        let mut terms = vec![format!("{} != 0", load(QUESTION_COUNT, 2))];
        let mut offset = NAME;
        for word in words {
            let value = big_endian(word.iter().copied());
            let case_bits = big_endian(
                word.iter().map(|byte| if byte.is_ascii_lowercase() { LOWER_CASE_BIT } else { 0 }),
            );
            terms.push(format!("{} | {case_bits:#x} = {value:#x}", load(offset, word.len())));
            offset += word.len() as u16;
        }
        if let Some(query_type) = self.conditions.value(Field::DnsType) {
            terms.push(format!("{} = {query_type}", load(offset, 2)));
        }
        Some(terms)
    }

    fn fragment(&self, kind: u32) -> Option<Vec<String>> {
        let (load, offset_mask, more_flag) = match self.chain {
            None => ("ip[6:2]".to_owned(), 0x1fff, 0x2000),
            Some(Chain { fragment_at: Some(start), .. }) => (format!("ip6[{}:2]", start + 2), 0xfff8, 1),
            // Without a fragment header, the packet is whole.
            Some(_) if kind == Fragment::None as u32 => return Some(Vec::new()),
            Some(_) => return None,
        };
        if kind == Fragment::Later as u32 {
            return Some(vec![format!("{load} & {offset_mask:#x} != 0")]);
        }
        let expected = if kind == Fragment::First as u32 { more_flag } else { 0 };
        Some(vec![format!("{load} & {:#x} = {expected:#x}", offset_mask | more_flag)])
    }

    /// Returns the term that excludes later fragments, if one is needed. Loads such as `udp[0]` exclude them by themselves.
    fn without_later_fragments(&self) -> Option<String> {
        match self.chain {
            Some(chain) => chain.fragment_at.map(|at| format!("ip6[{}:2] & 0xfff8 = 0", at + 2)),
            None => self.keyword().is_none().then(|| "ip[6:2] & 0x1fff = 0".to_owned()),
        }
    }

    fn payload(&self, bytes: Bytes, value: u32) -> Vec<String> {
        let icmp = if self.chain.is_some() { ICMPV6 } else { ICMP };
        // The transport header has a fixed length, or an expression reads its length from the packet.
        let (fixed, variable) = match self.conditions.protocol().unwrap_or_default() {
            TCP => {
                (0, Some(format!("({}) / 4", self.load(Bytes { offset: 12, width: 1, mask: 0xf0 }, None))))
            }
            DCCP => (0, Some(format!("{} * 4", self.load(Bytes::at(4, 1), None)))),
            SCTP => (12, None),
            protocol if protocol == icmp || PORTED.contains(&protocol) => (8, None),
            _ => (0, None),
        };
        let moved = Bytes { offset: bytes.offset + fixed, ..bytes };
        let mut terms = vec![format!("{} = {}", self.load(moved, variable.as_deref()), bytes.hex(value))];
        // Ethernet pads short frames with zeros, which are not payload.
        let ends_with_zero = value & 0xff == 0;
        if ends_with_zero && self.chain.is_none() {
            let header = variable.map_or_default(|length| format!(" + {length}"));
            terms.push(format!("ip[2:2] >= {IPV4_HEADER}{header} + {}", moved.offset + moved.width));
        }
        terms
    }

    /// Loads bytes of the transport layer. `skip` is an expression that is added to the offset.
    fn load(&self, bytes: Bytes, skip: Option<&str>) -> String {
        let skip = skip.map_or_default(|skip| format!("{skip} + "));
        let offset = u16::from(bytes.offset);
        let place = match (self.chain, self.keyword()) {
            (Some(chain), _) => format!("ip6[{skip}{}", chain.transport_at + offset),
            (None, Some(keyword)) => format!("{keyword}[{skip}{offset}"),
            (None, None) => format!("ip[{IPV4_HEADER} + {skip}{offset}"),
        };
        let width = if bytes.width > 1 { format!(":{}", bytes.width) } else { String::new() };
        let mask = if bytes.is_masked() { format!(" & {:#x}", bytes.mask) } else { String::new() };
        format!("{place}{width}]{mask}")
    }

    fn keyword(&self) -> Option<&'static str> {
        match self.conditions.protocol()? {
            TCP => Some("tcp"),
            UDP => Some("udp"),
            ICMP => Some("icmp"),
            _ => None,
        }
    }
}

fn is_transport(field: Field) -> bool {
    matches!(
        field,
        Field::SourcePort
            | Field::DestinationPort
            | Field::TcpFlags(_)
            | Field::Icmp
            | Field::Payload(_)
            | Field::Signature
    ) || field.tcp_bytes().is_some()
}

/// Compares a load with the ranges of a condition.
fn compare(load: &str, condition: &Condition) -> String {
    compare_with_bias(load, condition, 0)
}

/// Like [`compare`], for a load that gives the field's value minus `bias`.
fn compare_with_bias(load: &str, condition: &Condition, bias: u32) -> String {
    let number = |value: u32| match condition.field {
        Field::Icmp | Field::TcpFlags(_) | Field::TcpDataOffset => format!("{value:#x}"),
        _ => value.saturating_sub(bias).to_string(),
    };
    let ranges = condition.ranges.iter().filter(|(_, last)| *last >= bias).map(|range| match *range {
        (first, last) if first == last => format!("{load} = {}", number(first)),
        (first, MAX_U16) => format!("{load} >= {}", number(first)),
        (0, last) => format!("{load} <= {}", number(last)),
        (first, last) => format!("({load} >= {} and {load} <= {})", number(first), number(last)),
    });
    any(ranges.collect()).unwrap_or_else(|| NO_PACKET.to_owned())
}

fn big_endian(bytes: impl Iterator<Item = u8>) -> u32 {
    bytes.fold(0, |number, byte| number << 8 | u32::from(byte))
}

/// Joins the alternatives with `or`.
fn any(mut alternatives: Vec<String>) -> Option<String> {
    match alternatives.len() {
        0 | 1 => alternatives.pop(),
        _ => Some(format!("({})", alternatives.join(" or "))),
    }
}
