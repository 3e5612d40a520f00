//! Evaluates the tables of the decision-tree classifier naively, as a reference for the self-test.
//!
//! A wide entry has a bit of its own in the rows. A narrow entry has records in the trees, which hold its addresses, protocols and
//! ports. Narrow entries that agree in all other fields share one bit, their column. `ebpf/abi/src/large.rs` has the details.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use sluice_abi::{
    Bit, MAX_DEPTH, NO_ENTRY, Node, Record, RecordV4, RecordV6, Row, TREES, family, leaf, record_flags, word,
};
use sluice_plan::LargeTables;

use super::packet::Packet;
use super::row::bit;
use crate::error::Result;
use crate::validate::elements;

/// The port value of a packet without ports. It is outside the 16-bit range.
const NO_PORT: u64 = 1 << 31;

pub struct Trees {
    wide_words: usize,
    bits: Vec<Bit>,
    ranks: Vec<u32>,
    roots: Vec<[u32; TREES]>,
    nodes: Vec<Node>,
    children: Vec<u32>,
    records_v4: Vec<RecordV4>,
    records_v6: Vec<RecordV6>,
    /// By entry: its own bit, or that of its column.
    bit_of: Vec<Option<usize>>,
}

/// The fields that a narrow entry matches on, in addition to its column.
#[derive(Clone, Copy)]
pub struct Wanted {
    pub source: IpAddr,
    pub destination: IpAddr,
    pub record: Record,
}

impl Trees {
    pub fn new(tables: &LargeTables, entries: usize) -> Result<Trees> {
        let mut trees = Trees {
            wide_words: tables.wide_words as usize,
            bits: elements("bits", &tables.bits)?,
            ranks: elements("ranks", &tables.ranks)?,
            roots: elements("roots", &tables.roots)?,
            nodes: elements("nodes", &tables.nodes)?,
            children: elements("children", &tables.children)?,
            records_v4: elements("records of IPv4", &tables.records_v4)?,
            records_v6: elements("records of IPv6", &tables.records_v6)?,
            bit_of: vec![None; entries],
        };
        let mut bit_of = vec![None; entries];
        for (position, bit) in trees.bits.iter().enumerate() {
            if bit.entry != NO_ENTRY {
                bit_of[usize::from(bit.entry)] = Some(position);
            }
        }
        for record in trees.records() {
            bit_of[usize::from(record.entry)] = Some(usize::from(record.column));
        }
        trees.bit_of = bit_of;
        Ok(trees)
    }

    fn records(&self) -> impl Iterator<Item = &Record> {
        let v6 = self.records_v6.iter().map(|record| &record.record);
        self.records_v4.iter().map(|record| &record.record).chain(v6)
    }

    /// Returns the entry's bit in the rows and in an interface's mask.
    pub fn bit_of(&self, entry: usize) -> Option<usize> {
        self.bit_of.get(entry).copied().flatten()
    }

    /// Whether the entry has a bit of its own.
    pub fn is_wide(&self, entry: usize) -> bool {
        self.bit_of(entry).is_some_and(|position| usize::from(self.bits[position].entry) == entry)
    }

    /// Returns a narrow entry's requirements, or `None` if no packet of this family can match it.
    pub fn wanted(&self, entry: usize, is_v4: bool) -> Option<Wanted> {
        if is_v4 {
            let v4 = self.records_v4.iter().find(|v4| usize::from(v4.record.entry) == entry)?;
            let address = |bits: u32| IpAddr::V4(Ipv4Addr::from_bits(bits));
            return Some(Wanted {
                source: address(v4.first_source),
                destination: address(v4.first_destination),
                record: v4.record,
            });
        }
        let v6 = self.records_v6.iter().find(|v6| usize::from(v6.record.entry) == entry)?;
        let address =
            |[high, low]: [u64; 2]| IpAddr::V6(Ipv6Addr::from_bits(u128::from(high) << 64 | u128::from(low)));
        Some(Wanted {
            source: address(v6.first_source),
            destination: address(v6.first_destination),
            record: v6.record,
        })
    }

    /// Returns the first matching entry at or after `from`. `matched` is the result of the bitmap lookups.
    pub fn first_match(&self, packet: &Packet, matched: &Row, from: usize) -> Option<usize> {
        let words = words(packet);
        let ip_family = if packet.source.is_ipv4() { family::V4 } else { family::V6 };
        let first_in_tree = |root: &u32| {
            let leaf = self.descend(*root, &words);
            let indexes = leaf::start(leaf) as usize..(leaf::start(leaf) + leaf::count(leaf)) as usize;
            let mut records = indexes.filter_map(|index| self.matching_record(ip_family, index, &words));
            let record = records.find(|record| {
                usize::from(record.entry) >= from && bit(matched, usize::from(record.column))
            })?;
            Some(usize::from(record.entry))
        };
        self.roots[ip_family].iter().filter_map(first_in_tree).chain(self.first_wide(matched, from)).min()
    }

    /// Like [`Trees::first_match`], among the entries that have a bit of their own.
    fn first_wide(&self, matched: &Row, from: usize) -> Option<usize> {
        let rank = self.ranks.get(from).map_or(self.bits.len(), |rank| *rank as usize);
        let position = (rank..self.wide_words * 64).find(|position| bit(matched, *position))?;
        let entry = usize::from(self.bits[position].entry);
        // An unused bit has `NO_ENTRY`, which is above every entry.
        if entry < self.bit_of.len() { Some(entry) } else { None }
    }

    /// Returns the leaf that a packet with these words reaches from `root`.
    fn descend(&self, root: u32, words: &[u64; word::COUNT]) -> u32 {
        let mut child = root;
        for _ in 0..MAX_DEPTH {
            if leaf::is(child) {
                break;
            }
            let node = &self.nodes[child as usize];
            let slice = words[usize::from(node.word)].wrapping_sub(node.low) >> node.shift;
            child = self.children[node.children as usize + slice.min(u64::from(node.last)) as usize];
        }
        child
    }

    /// Returns the family's record at this index, if the packet with these words matches it.
    fn matching_record(&self, ip_family: usize, index: usize, words: &[u64; word::COUNT]) -> Option<&Record> {
        let (record, has_addresses) = if ip_family == family::V4 {
            let v4 = &self.records_v4[index];
            (&v4.record, matches_addresses_v4(v4, words))
        } else {
            let v6 = &self.records_v6[index];
            (&v6.record, matches_addresses_v6(v6, words))
        };
        if has_addresses && matches_transport(record, words) { Some(record) } else { None }
    }
}

impl Wanted {
    pub fn takes_protocol(&self, protocol: u8) -> bool {
        self.record.flags & record_flags::ANY_PROTOCOL != 0 || self.record.protocol == protocol
    }

    /// Returns `None` if the entry ignores the source port.
    pub fn source_port(&self) -> Option<u16> {
        let is_ignored = self.record.flags & record_flags::ANY_SOURCE_PORT != 0;
        if is_ignored { None } else { Some(self.record.first_source_port) }
    }

    /// Returns `None` if the entry ignores the destination port.
    pub fn destination_port(&self) -> Option<u16> {
        let is_ignored = self.record.flags & record_flags::ANY_DESTINATION_PORT != 0;
        if is_ignored { None } else { Some(self.record.first_destination_port) }
    }
}

fn matches_addresses_v4(record: &RecordV4, words: &[u64; word::COUNT]) -> bool {
    let is_within = |word: usize, first: u32, last: u32| (first..=last).contains(&(words[word] as u32));
    is_within(word::SOURCE_LOW, record.first_source, record.last_source)
        && is_within(word::DESTINATION_LOW, record.first_destination, record.last_destination)
}

/// Compares the two halves of each address separately.
fn matches_addresses_v6(record: &RecordV6, words: &[u64; word::COUNT]) -> bool {
    let is_within = |high_word: usize, first: [u64; 2], last: [u64; 2]| {
        (first[0]..=last[0]).contains(&words[high_word])
            && (first[1]..=last[1]).contains(&words[high_word + 1])
    };
    is_within(word::SOURCE_HIGH, record.first_source, record.last_source)
        && is_within(word::DESTINATION_HIGH, record.first_destination, record.last_destination)
}

fn matches_transport(record: &Record, words: &[u64; word::COUNT]) -> bool {
    let ignores = |flag: u8| record.flags & flag != 0;
    let is_within =
        |word: usize, first: u16, last: u16| (u64::from(first)..=u64::from(last)).contains(&words[word]);

    let has_protocol =
        ignores(record_flags::ANY_PROTOCOL) || words[word::PROTOCOL] == u64::from(record.protocol);
    let has_source_port = ignores(record_flags::ANY_SOURCE_PORT)
        || is_within(word::SOURCE_PORT, record.first_source_port, record.last_source_port);
    let has_destination_port = ignores(record_flags::ANY_DESTINATION_PORT)
        || is_within(word::DESTINATION_PORT, record.first_destination_port, record.last_destination_port);
    has_protocol && has_source_port && has_destination_port
}

/// Returns the packet's fields in the order of [`word`].
fn words(packet: &Packet) -> [u64; word::COUNT] {
    let halves = |address: IpAddr| {
        let bits = match address {
            IpAddr::V4(v4) => v4.to_ipv6_mapped().to_bits(),
            IpAddr::V6(v6) => v6.to_bits(),
        };
        [(bits >> 64) as u64, bits as u64]
    };
    let [source_high, source_low] = halves(packet.source);
    let [destination_high, destination_low] = halves(packet.destination);
    let source_port = packet.ports.map_or(NO_PORT, |ports| ports.source.into());
    let destination_port = packet.ports.map_or(NO_PORT, |ports| ports.destination.into());
    [
        source_high,
        source_low,
        destination_high,
        destination_low,
        packet.protocol.into(),
        source_port,
        destination_port,
    ]
}
