//! Builds a test frame that matches a given entry.
//!
//! For each match field, it searches for a value whose rule bitmap has the entry's bit set.

use std::net::IpAddr;
use std::ops::Range;

use sluice_abi::{Row, dimension, kind};
use sluice_plan::protocol::{ICMP, ICMPV6, SCTP, TCP, UDP};

use super::packet::{
    DCCP, DEFAULT_DESTINATION_MAC, DEFAULT_PORTS, DEFAULT_SOURCE_MAC, ECHO, ECHO_V6, EXTENSIONS, HOP_LIMIT,
    Packet, Ports, SYN, UDP_LITE, default_address, has_ports,
};
use super::payload;
use super::row::bit;
use super::tables::Tables;

/// The values of the ICMP dimension that belong to each IP family.
const ICMP_VALUES: Range<u32> = 0..0x1_0000;
const ICMPV6_VALUES: Range<u32> = 0x1_0000..0x2_0000;
const PORT_VALUES: Range<u32> = 0..0x1_0000;

/// Returns `None` if the entry needs a fragment, a malformed packet or another property that test packets
/// lack.
pub fn packet_for(tables: &Tables, entry: usize) -> Option<Packet> {
    let search = Search { tables, entry, entry_bit: tables.bit_of(entry)? };
    search.packet_of_family(kind::FAMILY_V4).or_else(|| search.packet_of_family(kind::FAMILY_V6))
}

/// Yields the protocols with transport fields first, because they satisfy the most rules.
fn protocols(is_v4: bool) -> impl Iterator<Item = u8> {
    let preferred = [TCP, UDP, if is_v4 { ICMP } else { ICMPV6 }, UDP_LITE, SCTP, DCCP];
    let others = (0..=u8::MAX).filter(move |protocol| !preferred.contains(protocol));
    preferred.into_iter().chain(others).filter(move |protocol| is_v4 || !EXTENSIONS.contains(protocol))
}

/// The fields of a packet that are chosen before its protocol.
struct Endpoints {
    source: IpAddr,
    destination: IpAddr,
    /// `None` leaves the port to the search.
    source_port: Option<u16>,
    destination_port: Option<u16>,
}

/// The dimensions that match on one of a packet's two addresses.
struct AddressDimensions {
    prefixes: usize,
    sets: usize,
    /// The index of the first set's row in the direct table.
    first_set: u32,
}

/// The search for an entry's packet. A method returns `None` if the entry accepts no value.
struct Search<'a> {
    tables: &'a Tables,
    entry: usize,
    /// The entry's bit in the rows.
    entry_bit: usize,
}

impl Search<'_> {
    fn packet_of_family(&self, family: u32) -> Option<Packet> {
        let is_v4 = family == kind::FAMILY_V4;
        let is_malformed = false;
        let packet_kind = kind::of(family, kind::WHOLE, is_malformed);
        if !self.accepts_direct(dimension::KIND, dimension::DIRECT_KIND + packet_kind) {
            return None;
        }

        // The rows lack the addresses, protocol and ports of an entry that is stored in a tree. Its record has them.
        if let Some(trees) = &self.tables.trees
            && !trees.is_wide(self.entry)
        {
            let wanted = trees.wanted(self.entry, is_v4)?;
            let endpoints = Endpoints {
                source: wanted.source,
                destination: wanted.destination,
                source_port: wanted.source_port(),
                destination_port: wanted.destination_port(),
            };
            let mut protocols = protocols(is_v4).filter(|protocol| wanted.takes_protocol(*protocol));
            return protocols.find_map(|protocol| self.packet(&endpoints, protocol));
        }

        let endpoints = self.endpoints(is_v4)?;
        protocols(is_v4).find_map(|protocol| self.packet(&endpoints, protocol))
    }

    fn endpoints(&self, is_v4: bool) -> Option<Endpoints> {
        let source = AddressDimensions {
            prefixes: if is_v4 { dimension::SOURCE_V4 } else { dimension::SOURCE_V6 },
            sets: dimension::SOURCE_SETS,
            first_set: dimension::DIRECT_SOURCE_SETS,
        };
        let destination = AddressDimensions {
            prefixes: if is_v4 { dimension::DESTINATION_V4 } else { dimension::DESTINATION_V6 },
            sets: dimension::DESTINATION_SETS,
            first_set: dimension::DIRECT_DESTINATION_SETS,
        };
        Some(Endpoints {
            source: self.address(source, default_address(is_v4, 1))?,
            destination: self.address(destination, default_address(is_v4, 2))?,
            source_port: None,
            destination_port: None,
        })
    }

    fn packet(&self, endpoints: &Endpoints, protocol: u8) -> Option<Packet> {
        if !self.accepts_direct(dimension::PROTOCOL, dimension::DIRECT_PROTOCOL + u32::from(protocol)) {
            return None;
        }

        let ports = if has_ports(protocol) {
            Some(self.ports(endpoints)?)
        } else if self.accepts_no_ports(endpoints) {
            None
        } else {
            return None;
        };
        let flags = if protocol == TCP {
            Some(self.byte(dimension::TCP_FLAGS, dimension::DIRECT_TCP_FLAGS, SYN)?)
        } else if self.accepts_absent(dimension::TCP_FLAGS) {
            None
        } else {
            return None;
        };
        let icmp = match (protocol, endpoints.source) {
            (ICMP, IpAddr::V4(_)) => Some(self.lowest_value(dimension::ICMP, ECHO, ICMP_VALUES)?),
            (ICMPV6, IpAddr::V6(_)) => Some(self.lowest_value(dimension::ICMP, ECHO_V6, ICMPV6_VALUES)?),
            _ if self.accepts_absent(dimension::ICMP) => None,
            _ => return None,
        };

        let packet = Packet {
            source: endpoints.source,
            destination: endpoints.destination,
            protocol,
            ports,
            flags,
            icmp,
            hop_limit: self.byte(dimension::HOP_LIMIT, dimension::DIRECT_HOP_LIMIT, HOP_LIMIT)?,
            traffic_class: self.byte(dimension::TRAFFIC_CLASS, dimension::DIRECT_TRAFFIC_CLASS, 0)?,
            source_mac: self.mac(dimension::SOURCE_MAC, DEFAULT_SOURCE_MAC)?,
            destination_mac: self.mac(dimension::DESTINATION_MAC, DEFAULT_DESTINATION_MAC)?,
        };
        if self.accepts_remaining_fields(&packet) { Some(packet) } else { None }
    }

    /// Whether the entry accepts the fields that the search does not choose.
    fn accepts_remaining_fields(&self, packet: &Packet) -> bool {
        // The packet has neither IP options nor extension headers.
        let accepts_header = if packet.source.is_ipv4() {
            self.accepts_direct(dimension::IP_OPTIONS, dimension::DIRECT_IP_OPTIONS)
                && self.accepts_absent(dimension::EXTENSION_HEADERS)
        } else {
            self.accepts_absent(dimension::IP_OPTIONS)
                && self.accepts_direct(dimension::EXTENSION_HEADERS, dimension::DIRECT_EXTENSION_HEADERS)
        };
        accepts_header
            && self.accepts_value(dimension::LENGTH, packet.length())
            && self.accepts_value(dimension::OUTER_VLAN, dimension::NO_VLAN)
            && self.accepts_value(dimension::INNER_VLAN, dimension::NO_VLAN)
            && self.accepts_value(dimension::ETHER_TYPE, packet.ether_type().into())
            && payload::rows(self.tables, packet).all(|row| self.has_entry_bit(&row))
            && self.tables.set_rows(packet.source, packet.destination).all(|row| self.has_entry_bit(&row))
    }

    fn ports(&self, endpoints: &Endpoints) -> Option<Ports> {
        let search = |dimension, default: u16| {
            let port = self.lowest_value(dimension, default.into(), PORT_VALUES)?;
            u16::try_from(port).ok()
        };
        Some(Ports {
            source: endpoints.source_port.or_else(|| search(dimension::SOURCE_PORT, DEFAULT_PORTS.source))?,
            destination: endpoints
                .destination_port
                .or_else(|| search(dimension::DESTINATION_PORT, DEFAULT_PORTS.destination))?,
        })
    }

    fn accepts_no_ports(&self, endpoints: &Endpoints) -> bool {
        endpoints.source_port.is_none()
            && endpoints.destination_port.is_none()
            && self.accepts_absent(dimension::SOURCE_PORT)
            && self.accepts_absent(dimension::DESTINATION_PORT)
    }

    /// Finds an address that matches both the entry's prefixes and its sets. The candidates are the interval
    /// starts and one member of each set.
    fn address(&self, dimensions: AddressDimensions, default: IpAddr) -> Option<IpAddr> {
        let AddressDimensions { prefixes, sets, first_set } = dimensions;
        let tables = self.tables;
        let starts: Vec<IpAddr> = if !tables.uses(prefixes) {
            vec![default]
        } else if default.is_ipv4() {
            self.accepted_starts(prefixes).map(|start| IpAddr::V4((start as u32).into())).collect()
        } else {
            self.accepted_starts(prefixes).map(|start| IpAddr::V6(start.into())).collect()
        };
        let used_sets = if tables.uses(sets) { tables.used_sets(sets) } else { 0 };

        let mut candidates = starts.into_iter().chain(tables.sets.members(used_sets, default.is_ipv4()));
        candidates.find(|address| {
            (!tables.uses(prefixes) || self.has_entry_bit(&tables.address_row(prefixes, *address)))
                && (!tables.uses(sets) || self.has_entry_bit(&tables.set_row(sets, first_set, *address)))
        })
    }

    fn mac(&self, dimension: usize, default: u64) -> Option<u64> {
        if !self.tables.uses(dimension) {
            return Some(default);
        }
        self.accepted_starts(dimension).next().map(|start| start as u64)
    }

    /// Yields the first value of each interval that the entry accepts.
    fn accepted_starts(&self, dimension: usize) -> impl Iterator<Item = u128> {
        let intervals = self.tables.intervals(dimension).iter();
        intervals
            .filter(|interval| self.tables.accepts(interval, self.entry_bit))
            .map(|interval| interval.start)
    }

    /// Returns the lowest value in `range` whose row has the entry's bit.
    fn lowest_value(&self, dimension: usize, default: u32, range: Range<u32>) -> Option<u32> {
        if !self.tables.uses(dimension) {
            return Some(default);
        }
        let intervals = self.tables.intervals(dimension);
        let ends = intervals.iter().skip(1).map(|next| next.start as u32).chain([u32::MAX]);
        for (interval, end) in intervals.iter().zip(ends) {
            let overlap = range.start.max(interval.start as u32)..range.end.min(end);
            if self.tables.accepts(interval, self.entry_bit) && !overlap.is_empty() {
                return Some(overlap.start);
            }
        }
        None
    }

    /// Returns a value that the entry accepts in a byte-indexed dimension, whose rows begin at `first` in the direct table.
    fn byte(&self, dimension: usize, first: u32, default: u8) -> Option<u8> {
        if !self.tables.uses(dimension) {
            return Some(default);
        }
        (0..=u8::MAX).find(|value| self.has_entry_bit(&self.tables.direct_row(first + u32::from(*value))))
    }

    /// Whether the entry accepts a packet without this field.
    fn accepts_absent(&self, dimension: usize) -> bool {
        !self.tables.uses(dimension) || self.has_entry_bit(&self.tables.absent(dimension))
    }

    fn accepts_direct(&self, dimension: usize, index: u32) -> bool {
        !self.tables.uses(dimension) || self.has_entry_bit(&self.tables.direct_row(index))
    }

    fn accepts_value(&self, dimension: usize, value: u32) -> bool {
        !self.tables.uses(dimension) || self.has_entry_bit(&self.tables.interval_row(dimension, value))
    }

    fn has_entry_bit(&self, row: &Row) -> bool {
        bit(row, self.entry_bit)
    }
}
