//! Builds a test frame that matches a given entry.
//!
//! For each match field, it searches for a value whose rule bitmap has the entry's bit set.

use std::net::IpAddr;

use sluice_abi::{dimension, kind};
use sluice_plan::protocol::{ICMP, ICMPV6, SCTP, TCP, UDP};

use super::packet::{
    DCCP, ECHO, ECHO_V6, EXTENSIONS, HOP_LIMIT, MACS, PORTS, Packet, SYN, UDP_LITE, default_address,
    has_ports,
};
use super::payload;
use super::row::bit;
use super::tables::Tables;

/// Returns `None` if the entry needs a fragment, a malformed packet or another property that test packets
/// lack.
pub fn packet_for(tables: &Tables, entry: usize) -> Option<Packet> {
    let at = tables.bit_of(entry)?;
    let narrow = tables.trees.as_ref().filter(|trees| !trees.is_wide(entry));
    let families = [(kind::FAMILY_V4, true), (kind::FAMILY_V6, false)];
    families.into_iter().find_map(|(family, v4)| {
        let kind = dimension::DIRECT_KIND + kind::of(family, kind::WHOLE, false);
        if tables.uses(dimension::KIND) && !bit(&tables.direct_row(kind), at) {
            return None;
        }
        if let Some(trees) = narrow {
            let wanted = trees.wanted(entry, v4)?;
            let mut protocols = protocols(v4).filter(|protocol| wanted.takes_protocol(*protocol));
            let (source, destination) = (wanted.source, wanted.destination);
            return protocols.find_map(|protocol| {
                with_protocol(tables, at, source, destination, protocol, wanted.ports())
            });
        }
        let (source, destination) = if v4 {
            (dimension::SOURCE_V4, dimension::DESTINATION_V4)
        } else {
            (dimension::SOURCE_V6, dimension::DESTINATION_V6)
        };
        let sides = [
            (source, dimension::SOURCE_SETS, dimension::DIRECT_SOURCE_SETS),
            (destination, dimension::DESTINATION_SETS, dimension::DIRECT_DESTINATION_SETS),
        ];
        let source = address(tables, at, sides[0], default_address(v4, 1))?;
        let destination = address(tables, at, sides[1], default_address(v4, 2))?;
        protocols(v4).find_map(|protocol| with_protocol(tables, at, source, destination, protocol, [None; 2]))
    })
}

/// Yields the protocols with transport fields first, because they satisfy the most rules.
fn protocols(v4: bool) -> impl Iterator<Item = u8> {
    let first = [TCP, UDP, if v4 { ICMP } else { ICMPV6 }, UDP_LITE, SCTP, DCCP];
    let others = (0..=u8::MAX).filter(move |protocol| !first.contains(protocol));
    first.into_iter().chain(others).filter(move |protocol| v4 || !EXTENSIONS.contains(protocol))
}

fn with_protocol(
    tables: &Tables,
    entry: usize,
    source: IpAddr,
    destination: IpAddr,
    protocol: u8,
    wanted: [Option<u16>; 2],
) -> Option<Packet> {
    let row = tables.direct_row(dimension::DIRECT_PROTOCOL + u32::from(protocol));
    if tables.uses(dimension::PROTOCOL) && !bit(&row, entry) {
        return None;
    }
    let ports = if has_ports(protocol) {
        let port = |dimension, default: u16| {
            let found = interval(tables, entry, dimension, default.into(), 0..0x1_0000)?;
            u16::try_from(found).ok()
        };
        let source = wanted[0].or_else(|| port(dimension::SOURCE_PORT, PORTS.0))?;
        Some((source, wanted[1].or_else(|| port(dimension::DESTINATION_PORT, PORTS.1))?))
    } else if wanted != [None; 2] {
        return None;
    } else {
        absent(tables, entry, dimension::SOURCE_PORT)?;
        absent(tables, entry, dimension::DESTINATION_PORT)?;
        None
    };
    let flags = if protocol == TCP {
        Some(byte(tables, entry, dimension::TCP_FLAGS, dimension::DIRECT_TCP_FLAGS, SYN)?)
    } else {
        absent(tables, entry, dimension::TCP_FLAGS)?;
        None
    };
    let icmp = match (protocol, source) {
        (ICMP, IpAddr::V4(_)) => Some(interval(tables, entry, dimension::ICMP, ECHO, 0..0x1_0000)?),
        (ICMPV6, IpAddr::V6(_)) => {
            Some(interval(tables, entry, dimension::ICMP, ECHO_V6, 0x1_0000..0x2_0000)?)
        }
        _ => {
            absent(tables, entry, dimension::ICMP)?;
            None
        }
    };
    let hop_limit = byte(tables, entry, dimension::HOP_LIMIT, dimension::DIRECT_HOP_LIMIT, HOP_LIMIT)?;
    let traffic_class = byte(tables, entry, dimension::TRAFFIC_CLASS, dimension::DIRECT_TRAFFIC_CLASS, 0)?;
    let source_mac = mac(tables, entry, dimension::SOURCE_MAC, MACS.0)?;
    let macs = (source_mac, mac(tables, entry, dimension::DESTINATION_MAC, MACS.1)?);
    let packet = Packet { source, destination, protocol, ports, flags, icmp, macs, hop_limit, traffic_class };
    let fixed = [
        (dimension::LENGTH, packet.length()),
        (dimension::OUTER_VLAN, dimension::NO_VLAN),
        (dimension::INNER_VLAN, dimension::NO_VLAN),
        (dimension::ETHER_TYPE, packet.ether_type().into()),
    ];
    let fits = |(dimension, value)| !tables.uses(dimension) || bit(&tables.searched(dimension, value), entry);
    // The packet has neither IP options nor extension headers.
    let without = if source.is_ipv4() {
        [(dimension::IP_OPTIONS, Some(dimension::DIRECT_IP_OPTIONS)), (dimension::EXTENSION_HEADERS, None)]
    } else {
        [
            (dimension::IP_OPTIONS, None),
            (dimension::EXTENSION_HEADERS, Some(dimension::DIRECT_EXTENSION_HEADERS)),
        ]
    };
    let fits_without = |(dimension, element): (usize, Option<u32>)| {
        let row = element.map_or_else(|| tables.absent(dimension), |element| tables.direct_row(element));
        !tables.uses(dimension) || bit(&row, entry)
    };
    let has_bytes = payload::rows(tables, &packet).all(|row| bit(&row, entry));
    let in_sets = tables.set_rows(source, destination).all(|row| bit(&row, entry));
    (fixed.into_iter().all(fits) && without.into_iter().all(fits_without) && has_bytes && in_sets)
        .then_some(packet)
}

/// Finds an address that matches both the entry's prefixes and its sets. The candidates are the interval
/// starts and one member of each set.
fn address(
    tables: &Tables,
    entry: usize,
    (prefixes, sets, first): (usize, usize, u32),
    default: IpAddr,
) -> Option<IpAddr> {
    let starts: Vec<IpAddr> = match (tables.uses(prefixes), default) {
        (false, _) => vec![default],
        (true, IpAddr::V4(_)) => {
            tables.intervals(prefixes).into_iter().map(|(start, _)| IpAddr::V4(start.into())).collect()
        }
        (true, IpAddr::V6(_)) => {
            tables.intervals_v6(prefixes).into_iter().map(|(start, _)| IpAddr::V6(start.into())).collect()
        }
    };
    let wanted = if tables.uses(sets) { tables.config.dimensions[sets].intervals } else { 0 };
    starts.into_iter().chain(tables.sets.members(wanted, default.is_ipv4())).find(|address| {
        (!tables.uses(prefixes) || bit(&tables.address_row(prefixes, *address), entry))
            && (!tables.uses(sets) || bit(&tables.set_row(sets, first, *address), entry))
    })
}

fn mac(tables: &Tables, entry: usize, dimension: usize, default: u64) -> Option<u64> {
    if !tables.uses(dimension) {
        return Some(default);
    }
    tables.intervals_mac(dimension).into_iter().find(|(_, row)| bit(row, entry)).map(|(start, _)| start)
}

/// Returns the lowest value in `range` whose row has the entry's bit.
fn interval(
    tables: &Tables,
    entry: usize,
    dimension: usize,
    default: u32,
    range: std::ops::Range<u32>,
) -> Option<u32> {
    if !tables.uses(dimension) {
        return Some(default);
    }
    let intervals = tables.intervals(dimension);
    let ends = intervals.iter().skip(1).map(|(start, _)| *start).chain([u32::MAX]);
    let with_bit = intervals.iter().zip(ends).filter(|((_, row), _)| bit(row, entry));
    let inside = with_bit.map(|((start, _), end)| (*start).max(range.start)..end.min(range.end));
    inside.filter(|found| !found.is_empty()).map(|found| found.start).next()
}

/// Returns a value that the entry accepts in a byte-indexed dimension.
fn byte(tables: &Tables, entry: usize, dimension: usize, first: u32, default: u8) -> Option<u8> {
    if !tables.uses(dimension) {
        return Some(default);
    }
    (0..=u8::MAX).find(|value| bit(&tables.direct_row(first + u32::from(*value)), entry))
}

fn absent(tables: &Tables, entry: usize, dimension: usize) -> Option<()> {
    (!tables.uses(dimension) || bit(&tables.absent(dimension), entry)).then_some(())
}
