//! Reference classifier that evaluates the tables naively, looking up every rule bitmap and checking every bit.

use std::net::IpAddr;

use sluice_abi::{Entry, EntryAction, Feature, Row, WORDS, dimension, entry_flags, ip_options};

use super::packet::Packet;
use super::row::{bit, last_from};
use super::tables::Tables;
use super::{inline, payload};

/// The expected result for a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expected {
    pub drops: bool,
    pub entry: Option<usize>,
    pub audited: Option<usize>,
}

impl Tables {
    pub fn evaluate(&self, packet: &Packet) -> Expected {
        let mut matched = match self.straight() {
            Some(comparisons) => inline::matched(comparisons, &self.sets, packet),
            None => self.matched(packet),
        };
        if !self.config.has(Feature::Entries) {
            matched = [0; WORDS];
        }
        self.first_match(packet, &matched)
    }

    fn matched(&self, packet: &Packet) -> Row {
        let mut matched = self.config.mask;
        for row in self.rows_of(packet) {
            for (word, other) in matched.iter_mut().zip(row) {
                *word &= other;
            }
        }
        matched
    }

    /// Returns the first entry from `from` on whose fields match. Its checks may still fail.
    fn next_candidate(&self, packet: &Packet, matched: &Row, from: usize) -> Option<usize> {
        match &self.trees {
            Some(trees) => trees.first(packet, matched, from),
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

    /// Returns the packet's row in each dimension that the program uses. A field that the packet lacks gets the dimension's row for absent fields.
    fn rows_of(&self, packet: &Packet) -> Vec<Row> {
        let (source, destination) = match packet.source {
            IpAddr::V4(_) => (dimension::SOURCE_V4, dimension::DESTINATION_V4),
            IpAddr::V6(_) => (dimension::SOURCE_V6, dimension::DESTINATION_V6),
        };
        let flags = packet.flags.map(|flags| self.direct_row(dimension::DIRECT_TCP_FLAGS + u32::from(flags)));
        let is_v4 = packet.source.is_ipv4();
        let rows = [
            (dimension::KIND, Some(self.direct_row(dimension::DIRECT_KIND + packet.kind()))),
            (
                dimension::PROTOCOL,
                Some(self.direct_row(dimension::DIRECT_PROTOCOL + u32::from(packet.protocol))),
            ),
            (source, Some(self.address_row(source, packet.source))),
            (destination, Some(self.address_row(destination, packet.destination))),
            (
                dimension::SOURCE_PORT,
                packet.ports.map(|ports| self.searched(dimension::SOURCE_PORT, ports.source.into())),
            ),
            (
                dimension::DESTINATION_PORT,
                packet
                    .ports
                    .map(|ports| self.searched(dimension::DESTINATION_PORT, ports.destination.into())),
            ),
            (dimension::TCP_FLAGS, flags),
            (dimension::ICMP, packet.icmp.map(|value| self.searched(dimension::ICMP, value))),
            (
                dimension::HOP_LIMIT,
                Some(self.direct_row(dimension::DIRECT_HOP_LIMIT + u32::from(packet.hop_limit))),
            ),
            (
                dimension::TRAFFIC_CLASS,
                Some(self.direct_row(dimension::DIRECT_TRAFFIC_CLASS + u32::from(packet.traffic_class))),
            ),
            (dimension::LENGTH, Some(self.searched(dimension::LENGTH, packet.length()))),
            (
                dimension::IP_OPTIONS,
                is_v4.then(|| self.direct_row(dimension::DIRECT_IP_OPTIONS + ip_options::NONE)),
            ),
            (
                dimension::EXTENSION_HEADERS,
                (!is_v4).then(|| self.direct_row(dimension::DIRECT_EXTENSION_HEADERS)),
            ),
            (
                dimension::SOURCE_MAC,
                Some(last_from(self.intervals_mac(dimension::SOURCE_MAC), packet.source_mac)),
            ),
            (
                dimension::DESTINATION_MAC,
                Some(last_from(self.intervals_mac(dimension::DESTINATION_MAC), packet.destination_mac)),
            ),
            (dimension::OUTER_VLAN, Some(self.searched(dimension::OUTER_VLAN, dimension::NO_VLAN))),
            (dimension::INNER_VLAN, Some(self.searched(dimension::INNER_VLAN, dimension::NO_VLAN))),
            (dimension::ETHER_TYPE, Some(self.searched(dimension::ETHER_TYPE, packet.ether_type().into()))),
            // Test packets belong to no connection.
            (dimension::ESTABLISHED, Some(self.direct_row(dimension::DIRECT_ESTABLISHED))),
        ];
        rows.into_iter()
            .filter(|(dimension, _)| self.uses(*dimension))
            .map(|(dimension, row)| row.unwrap_or_else(|| self.absent(dimension)))
            .chain(payload::rows(self, packet))
            .chain(self.set_rows(packet.source, packet.destination))
            .collect()
    }
}

/// Whether evaluation continues after this entry. A test run without a timestamp never exceeds a rate limit.
fn is_non_terminal(entry: &Entry) -> bool {
    let actions = [
        EntryAction::Count,
        EntryAction::RateLimit,
        EntryAction::Mark,
        EntryAction::Shape,
        EntryAction::Challenge,
    ];
    actions.iter().any(|action| entry.action == *action as u8)
}
