//! Reference classifier that evaluates the tables naively, looking up every rule bitmap and checking every bit.

use std::net::IpAddr;

use sluice_abi::{Entry, EntryAction, Feature, Row, WORDS, dimension, entry_flags, ip_options};

use super::packet::Packet;
use super::row::bit;
use super::tables::Tables;
use super::{inline, payload};

/// The expected result for a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expected {
    pub drops: bool,
    /// The entry that gives the verdict, if there is one.
    pub entry: Option<usize>,
    /// The first entry in Audit mode that would have dropped the packet.
    pub audited: Option<usize>,
}

impl Tables {
    pub fn evaluate(&self, packet: &Packet) -> Expected {
        self.first_match(packet, &self.matched(packet, &[]))
    }

    /// Returns the bits that are set in the interface's mask and in the packet's rows, except for those of the `skipped` dimensions.
    pub fn matched(&self, packet: &Packet, skipped: &[usize]) -> Row {
        if !self.config.has(Feature::Entries) {
            return [0; WORDS];
        }
        if let Some(comparisons) = self.straight() {
            return inline::matched(comparisons, &self.sets, packet);
        }

        let mut matched = self.config.mask;
        for row in self.rows_of(packet, skipped) {
            for (word, other) in matched.iter_mut().zip(row) {
                *word &= other;
            }
        }
        matched
    }

    /// Returns the first entry from `from` on whose fields match. Its checks may still fail.
    pub fn next_candidate(&self, packet: &Packet, matched: &Row, from: usize) -> Option<usize> {
        match &self.trees {
            Some(trees) => trees.first_match(packet, matched, from),
            None => (from..self.entries.len()).find(|entry| bit(matched, *entry)),
        }
    }

    fn first_match(&self, packet: &Packet, matched: &Row) -> Expected {
        let mut audited = None;
        let mut from = 0;
        while let Some(number) = self.next_candidate(packet, matched, from) {
            if !payload::checks_hold(&self.programs, number, packet) {
                from = number + 1;
                continue;
            }
            let entry = &self.entries[number];
            let drops = entry.action == EntryAction::Drop as u8;
            let rule_audited = entry.flags & entry_flags::AUDIT_RULE != 0;
            let filter_audited = entry.flags & entry_flags::AUDIT_FILTER != 0;
            if (rule_audited || filter_audited) && drops {
                audited = audited.or(Some(number));
            }
            if rule_audited || is_non_terminal(entry) {
                from = number + 1;
            } else if filter_audited || entry.action == EntryAction::Next as u8 {
                from = usize::from(entry.next_filter);
            } else {
                return Expected { drops, entry: Some(number), audited };
            }
        }
        Expected { drops: false, entry: None, audited }
    }

    /// Returns the packet's row in each dimension that the program uses. `PAYLOADS` skips all groups of patterns.
    fn rows_of(&self, packet: &Packet, skipped: &[usize]) -> Vec<Row> {
        let mut rows = Vec::new();
        for (dimension, lookup) in header_lookups(packet) {
            if self.uses(dimension) && !skipped.contains(&dimension) {
                rows.push(self.look_up(dimension, lookup));
            }
        }
        if !skipped.contains(&dimension::PAYLOADS) {
            rows.extend(payload::rows(self, packet));
        }
        rows.extend(self.set_rows(packet.source, packet.destination));
        rows
    }

    fn look_up(&self, dimension: usize, lookup: Lookup) -> Row {
        match lookup {
            Lookup::Absent => self.absent(dimension),
            Lookup::Direct(index) => self.direct_row(index),
            Lookup::Interval(value) => self.interval_row(dimension, value),
            Lookup::Address(address) => self.address_row(dimension, address),
            Lookup::Mac(mac) => self.interval_row(dimension, mac),
        }
    }
}

/// The key that selects a packet's row in one dimension.
enum Lookup {
    /// The packet lacks the field.
    Absent,
    /// An index into the direct table.
    Direct(u32),
    /// A value to find among the dimension's intervals.
    Interval(u32),
    Address(IpAddr),
    Mac(u64),
}

/// Returns each dimension that matches on the headers, with the packet's key in it.
fn header_lookups(packet: &Packet) -> Vec<(usize, Lookup)> {
    use Lookup::{Absent, Address, Direct, Interval, Mac};

    let is_v4 = packet.source.is_ipv4();
    let source_dimension = if is_v4 { dimension::SOURCE_V4 } else { dimension::SOURCE_V6 };
    let destination_dimension = if is_v4 { dimension::DESTINATION_V4 } else { dimension::DESTINATION_V6 };
    let source_port = packet.ports.map_or(Absent, |ports| Interval(ports.source.into()));
    let destination_port = packet.ports.map_or(Absent, |ports| Interval(ports.destination.into()));
    let tcp_flags =
        packet.flags.map_or(Absent, |flags| Direct(dimension::DIRECT_TCP_FLAGS + u32::from(flags)));
    // Test packets have neither IP options nor extension headers.
    let options = if is_v4 { Direct(dimension::DIRECT_IP_OPTIONS + ip_options::NONE) } else { Absent };
    let extension_headers = if is_v4 { Absent } else { Direct(dimension::DIRECT_EXTENSION_HEADERS) };

    vec![
        (dimension::KIND, Direct(dimension::DIRECT_KIND + packet.kind())),
        (dimension::PROTOCOL, Direct(dimension::DIRECT_PROTOCOL + u32::from(packet.protocol))),
        (source_dimension, Address(packet.source)),
        (destination_dimension, Address(packet.destination)),
        (dimension::SOURCE_PORT, source_port),
        (dimension::DESTINATION_PORT, destination_port),
        (dimension::TCP_FLAGS, tcp_flags),
        (dimension::ICMP, packet.icmp.map_or(Absent, Interval)),
        (dimension::HOP_LIMIT, Direct(dimension::DIRECT_HOP_LIMIT + u32::from(packet.hop_limit))),
        (dimension::TRAFFIC_CLASS, Direct(dimension::DIRECT_TRAFFIC_CLASS + u32::from(packet.traffic_class))),
        (dimension::LENGTH, Interval(packet.length())),
        (dimension::IP_OPTIONS, options),
        (dimension::EXTENSION_HEADERS, extension_headers),
        (dimension::SOURCE_MAC, Mac(packet.source_mac)),
        (dimension::DESTINATION_MAC, Mac(packet.destination_mac)),
        (dimension::OUTER_VLAN, Interval(dimension::NO_VLAN)),
        (dimension::INNER_VLAN, Interval(dimension::NO_VLAN)),
        (dimension::ETHER_TYPE, Interval(packet.ether_type().into())),
        // Test packets belong to no connection.
        (dimension::ESTABLISHED, Direct(dimension::DIRECT_ESTABLISHED)),
    ]
}

/// Whether evaluation continues after this entry. A test run without a timestamp never exceeds a rate limit.
pub fn is_non_terminal(entry: &Entry) -> bool {
    let actions = [
        EntryAction::Count,
        EntryAction::RateLimit,
        EntryAction::Mark,
        EntryAction::Shape,
        EntryAction::Challenge,
    ];
    actions.iter().any(|action| entry.action == *action as u8)
}
