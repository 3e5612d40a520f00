//! Converts the conditions on header fields to the sets of numbers that they accept.

use std::ops::RangeInclusive;

use super::packet_kind::PacketKind;
use super::value::{FIRST, FIRST_TINY, LATER, LATER_TINY, MAX_EXTENSION_HEADERS, MAX_IP_OPTIONS, WHOLE};
use crate::filter::{
    ExtensionHeader, FragmentKind, IcmpFamily, IcmpMatch, IpOption, PortRange, PrefixSet, TcpFlags,
};
use crate::mac::MacMatch;
use crate::ranges::Ranges;

pub fn all_addresses(kind: PacketKind) -> Ranges {
    let last = if kind.is_v4() { u32::MAX.into() } else { u128::MAX };
    Ranges::between(0, last)
}

/// Returns the addresses that match if the named sets hold every address.
pub fn possible_addresses(addresses: Option<&PrefixSet>, kind: PacketKind) -> Ranges {
    match addresses {
        None => all_addresses(kind),
        Some(addresses) if addresses.sets.is_empty() => certain_addresses(addresses, kind),
        Some(addresses) => without_exceptions(all_addresses(kind), addresses, kind),
    }
}

/// Returns the addresses that match even if the named sets are empty.
pub fn certain_addresses(addresses: &PrefixSet, kind: PacketKind) -> Ranges {
    let included = if addresses.is_open() {
        all_addresses(kind)
    } else if kind.is_v4() {
        Ranges::of(addresses.v4.iter().map(Ranges::span_of_v4))
    } else {
        Ranges::of(addresses.v6.iter().map(Ranges::span_of_v6))
    };
    without_exceptions(included, addresses, kind)
}

fn without_exceptions(included: Ranges, addresses: &PrefixSet, kind: PacketKind) -> Ranges {
    let exceptions = if kind.is_v4() {
        Ranges::of(addresses.except_v4.iter().map(Ranges::span_of_v4))
    } else {
        Ranges::of(addresses.except_v6.iter().map(Ranges::span_of_v6))
    };
    if exceptions.is_empty() { included } else { included.without(&exceptions) }
}

pub fn numbers<T: Copy + Into<u128>>(numbers: &[T]) -> Ranges {
    Ranges::numbers(numbers.iter().copied().map(Into::into))
}

pub fn ranges(ranges: &[RangeInclusive<u16>]) -> Ranges {
    Ranges::of(ranges.iter().map(|range| (u128::from(*range.start()), u128::from(*range.end()))))
}

pub fn ports(ports: &[PortRange]) -> Ranges {
    Ranges::of(ports.iter().map(|range| (range.first.into(), range.last.into())))
}

pub fn macs(macs: &[MacMatch]) -> Ranges {
    let spans = macs.iter().flat_map(MacMatch::spans);
    Ranges::of(spans.map(|(first, last)| (first.into(), last.into())))
}

/// A tiny fragment is also a first or a later one.
pub fn fragments(kinds: &[FragmentKind]) -> Ranges {
    let values = |kind: &FragmentKind| -> &'static [u128] {
        match kind {
            FragmentKind::None => &[WHOLE],
            FragmentKind::First => &[FIRST, FIRST_TINY],
            FragmentKind::Later => &[LATER, LATER_TINY],
            FragmentKind::Tiny => &[FIRST_TINY, LATER_TINY],
            FragmentKind::Any => &[FIRST, FIRST_TINY, LATER, LATER_TINY],
        }
    };
    Ranges::numbers(kinds.iter().flat_map(values).copied())
}

pub fn tcp_flags(TcpFlags { set, unset }: TcpFlags) -> Ranges {
    let matching = (0..=u8::MAX).filter(|flags| flags & set == set && flags & unset == 0);
    Ranges::numbers(matching.map(u128::from))
}

/// Omits the messages of the other IP family.
pub fn icmp(messages: &[IcmpMatch], kind: PacketKind) -> Ranges {
    let family = if kind.is_v4() { IcmpFamily::V4 } else { IcmpFamily::V6 };
    Ranges::of(messages.iter().filter(|message| message.family == family).map(icmp_span))
}

fn icmp_span(message: &IcmpMatch) -> (u128, u128) {
    let number = |icmp_type: u8, code: u8| u128::from(u16::from_be_bytes([icmp_type, code]));
    match (message.icmp_type, message.code) {
        (Some(icmp_type), Some(code)) => (number(icmp_type, code), number(icmp_type, code)),
        (Some(icmp_type), None) => (number(icmp_type, 0), number(icmp_type, u8::MAX)),
        (None, _) => (0, number(u8::MAX, u8::MAX)),
    }
}

/// DSCP is the upper six bits of the traffic class, and ECN the lower two.
pub fn traffic_classes(dscp: &[RangeInclusive<u16>], ecn: &[RangeInclusive<u16>]) -> Ranges {
    let allows = |ranges: &[RangeInclusive<u16>], bits: u16| {
        ranges.is_empty() || ranges.iter().any(|range| range.contains(&bits))
    };
    let matching = (0..=0xff_u16).filter(|class| allows(dscp, class >> 2) && allows(ecn, class & 3));
    Ranges::numbers(matching.map(u128::from))
}

/// Returns the values of the field `IpOptions` that have one of the options. [`MAX_IP_OPTIONS`] describes the encoding.
pub fn ip_options(options: &[IpOption]) -> Ranges {
    let has_any = |value: &u128| options.iter().any(|option| has_option(value - 1, *option));
    Ranges::numbers((1..=MAX_IP_OPTIONS).filter(has_any))
}

/// `bits` is 0 if the header has only padding.
fn has_option(bits: u128, option: IpOption) -> bool {
    let position = match option {
        IpOption::Any => return true,
        IpOption::RecordRoute => 0,
        IpOption::Timestamp => 1,
        IpOption::Security => 2,
        IpOption::Lsrr => 3,
        IpOption::StreamId => 4,
        IpOption::Ssrr => 5,
        IpOption::RouterAlert => 6,
        IpOption::Other => 7,
    };
    bits & (1 << position) != 0
}

pub fn extension_headers(headers: &[ExtensionHeader]) -> Ranges {
    let has_any = |bits: &u128| headers.iter().any(|header| has_header(*bits, *header));
    Ranges::numbers((1..=MAX_EXTENSION_HEADERS).filter(has_any))
}

fn has_header(bits: u128, header: ExtensionHeader) -> bool {
    let position = match header {
        ExtensionHeader::Any => return bits != 0,
        ExtensionHeader::HopByHop => 0,
        ExtensionHeader::Routing => 1,
        ExtensionHeader::Fragment => 2,
        ExtensionHeader::Authentication => 3,
        ExtensionHeader::DestinationOptions => 4,
        ExtensionHeader::Mobility => 5,
        ExtensionHeader::Hip => 6,
        ExtensionHeader::Shim6 => 7,
    };
    bits & (1 << position) != 0
}
