//! Builds test packets for inlined rules, which are constants of the program, and evaluates those rules.

use std::net::{IpAddr, Ipv6Addr};

use sluice_abi::{Row, Straight, WORDS, tests};

use super::packet::{EXTENSIONS, Packet, with_defaults};
use super::sets::Sets;

/// Returns the row of the entries that the packet satisfies.
pub fn matched(comparisons: &[Straight], sets: &Sets, packet: &Packet) -> Row {
    let mut row = [0; WORDS];
    for comparison in comparisons.iter().filter(|comparison| matches(comparison, sets, packet)) {
        row[usize::from(comparison.entry) / 64] |= 1 << (comparison.entry % 64);
    }
    row
}

/// Builds a packet for the first comparison of the entry that a test packet can satisfy.
pub fn packet_for(entry: usize, comparisons: &[Straight], sets: &Sets) -> Option<Packet> {
    let mut of_entry = comparisons.iter().filter(|comparison| usize::from(comparison.entry) == entry);
    of_entry.find_map(|comparison| satisfying(comparison, sets))
}

/// Builds a packet that satisfies the comparison.
///
/// Returns `None` if the comparison needs a malformed packet, an established connection, ports of a protocol
/// without ports, an IPv6 extension header as the protocol, or a set without addresses of the packet's
/// family.
fn satisfying(comparison: &Straight, sets: &Sets) -> Option<Packet> {
    let has_test = |test: u16| comparison.tests & test != 0;
    if !has_test(tests::APPLIES) || has_test(tests::MALFORMED) || has_test(tests::ESTABLISHED) {
        return None;
    }
    if has_test(tests::FAMILY_V6) && has_test(tests::PROTOCOL) && EXTENSIONS.contains(&comparison.protocol) {
        return None;
    }
    let mut packet =
        with_defaults(!has_test(tests::FAMILY_V6), has_test(tests::PROTOCOL).then_some(comparison.protocol));
    if has_test(tests::SOURCE) {
        packet.source = address(comparison.source, packet.source);
    }
    if has_test(tests::DESTINATION) {
        packet.destination = address(comparison.destination, packet.destination);
    }
    let is_v4 = packet.source.is_ipv4();
    if has_test(tests::SOURCE_SETS) {
        packet.source = sets.members(comparison.source_sets, is_v4).next()?;
    }
    if has_test(tests::DESTINATION_SETS) {
        packet.destination = sets.members(comparison.destination_sets, is_v4).next()?;
    }
    if has_test(tests::SOURCE_PORT) {
        packet.ports.as_mut()?.source = comparison.source_ports[0];
    }
    if has_test(tests::DESTINATION_PORT) {
        packet.ports.as_mut()?.destination = comparison.destination_ports[0];
    }
    Some(packet)
}

fn matches(comparison: &Straight, sets: &Sets, packet: &Packet) -> bool {
    let has_test = |test: u16| comparison.tests & test != 0;
    let is_v4 = packet.source.is_ipv4();
    let between =
        |port: Option<u16>, [first, last]: [u16; 2]| port.is_some_and(|port| (first..=last).contains(&port));
    has_test(tests::APPLIES)
        && !has_test(tests::MALFORMED)
        && !has_test(tests::ESTABLISHED)
        && (!has_test(tests::FAMILY_V4) || is_v4)
        && (!has_test(tests::FAMILY_V6) || !is_v4)
        && (!has_test(tests::PROTOCOL) || packet.protocol == comparison.protocol)
        && (!has_test(tests::SOURCE)
            || is_in_prefix(packet.source, comparison.source, comparison.source_mask))
        && (!has_test(tests::DESTINATION)
            || is_in_prefix(packet.destination, comparison.destination, comparison.destination_mask))
        && (!has_test(tests::SOURCE_SETS) || sets.of(packet.source) & comparison.source_sets != 0)
        && (!has_test(tests::DESTINATION_SETS)
            || sets.of(packet.destination) & comparison.destination_sets != 0)
        && (!has_test(tests::SOURCE_PORT)
            || between(packet.ports.map(|ports| ports.source), comparison.source_ports))
        && (!has_test(tests::DESTINATION_PORT)
            || between(packet.ports.map(|ports| ports.destination), comparison.destination_ports))
}

fn is_in_prefix(address: IpAddr, prefix: [u64; 2], mask: [u64; 2]) -> bool {
    let bits = match address {
        IpAddr::V4(v4) => v4.to_ipv6_mapped().to_bits(),
        IpAddr::V6(v6) => v6.to_bits(),
    };
    bits & joined(mask) == joined(prefix)
}

/// Returns the prefix's first address, in the family of `like`.
fn address(prefix: [u64; 2], like: IpAddr) -> IpAddr {
    match like {
        IpAddr::V4(_) => IpAddr::V4((prefix[1] as u32).into()),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::from_bits(joined(prefix))),
    }
}

fn joined([high, low]: [u64; 2]) -> u128 {
    u128::from(high) << 64 | u128::from(low)
}
