//! Decides whether a program's rules drop the first packet of a connection, of which only the addresses, ports and protocol are known.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use sluice_abi::{Config, EntryAction, Row, dimension, entry_flags};
use sluice_plan::NodePlan;

use super::classify::is_non_terminal;
use super::packet::{Packet, Ports, SYN, with_defaults};
use super::row::bit;
use super::tables::Tables;
use crate::error::Result;
use crate::sets::KernelSets;

/// A client that asks for ECN also sets CWR and ECE.
const SYN_WITH_ECN: u8 = 0xc0 | SYN;

/// The fields that a connection does not reveal.
const UNKNOWN_FIELDS: [usize; 10] = [
    dimension::HOP_LIMIT,
    dimension::TRAFFIC_CLASS,
    dimension::LENGTH,
    dimension::OUTER_VLAN,
    dimension::INNER_VLAN,
    dimension::SOURCE_MAC,
    dimension::DESTINATION_MAC,
    dimension::IP_OPTIONS,
    dimension::EXTENSION_HEADERS,
    dimension::PAYLOADS,
];

/// The rules of one program.
pub struct Rules<'a> {
    plan: &'a NodePlan,
    tables: Tables,
    /// For each unknown field that the program reads, the entries that ignore it.
    ignoring: Vec<Row>,
}

impl<'a> Rules<'a> {
    pub fn new(plan: &'a NodePlan, sets: &KernelSets, config: &Config) -> Result<Rules<'a>> {
        let tables = Tables::new(plan, sets, config)?;
        let mut ignoring = Vec::new();
        for field in UNKNOWN_FIELDS {
            if field != dimension::PAYLOADS && tables.uses(field) {
                ignoring.push(tables.absent(field));
            }
        }
        for group in 0..dimension::PAYLOAD_GROUPS {
            if tables.uses(dimension::PAYLOADS + group) {
                // This is the row of a packet that has none of the group's patterns.
                ignoring.push(tables.direct_row(dimension::payload_group(group)));
            }
        }
        Ok(Rules { plan, tables, ignoring })
    }

    /// Whether the rules drop the first packet, whatever its other fields are.
    pub fn refuse(&self, protocol: u8, client: SocketAddr, server: SocketAddr) -> bool {
        let plain = Packet {
            source: client.ip(),
            destination: server.ip(),
            ports: Some(Ports { source: client.port(), destination: server.port() }),
            ..with_defaults(client.is_ipv4(), Some(protocol))
        };
        let with_ecn = Packet { flags: plain.flags.map(|_| SYN_WITH_ECN), ..plain };
        self.always_drop(&plain) && self.always_drop(&with_ecn)
    }

    /// Follows both ways at each entry that may or may not match, and returns whether all of them end in a drop.
    fn always_drop(&self, packet: &Packet) -> bool {
        let possible = self.tables.matched(packet, &UNKNOWN_FIELDS);
        let mut starts = BTreeSet::from([0]);
        while let Some(from) = starts.pop_first() {
            let Some(number) = self.tables.next_candidate(packet, &possible, from) else { return false };
            let entry = &self.tables.entries[number];
            let continues = entry.flags & entry_flags::AUDIT_RULE != 0 || is_non_terminal(entry);
            if continues || !self.is_certain(number) {
                starts.insert(number + 1);
            }
            if continues {
                continue;
            }

            if entry.flags & entry_flags::AUDIT_FILTER != 0 || entry.action == EntryAction::Next as u8 {
                starts.insert(usize::from(entry.next_filter));
            } else if entry.action != EntryAction::Drop as u8 {
                return false;
            }
        }
        true
    }

    /// Whether the known fields alone decide if the entry matches. A mitigation's entry also depends on the flow.
    fn is_certain(&self, number: usize) -> bool {
        let entry = &self.tables.entries[number];
        let has_checks = entry.flags & (entry_flags::CHECKED | entry_flags::CONNECTION) != 0;
        let spares_flows = self.plan.filters.parts[usize::from(entry.filter)].spares_flows;
        let Some(position) = self.tables.bit_of(number) else { return false };
        !has_checks && !spares_flows && self.ignoring.iter().all(|row| bit(row, position))
    }
}
