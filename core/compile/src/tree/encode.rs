//! Encodes the decision trees as map contents.

use sluice_abi::{Entry, EntryAction, Record, RecordV4, RecordV6, entry_flags, family, record_flags, word};
use sluice_plan::LargeTables;

use super::forest::Forest;
use super::space::{ANY_PORT, ANY_PROTOCOL, Region, Span};
use super::split::Split;
use crate::encode::bytes;
use crate::flatten::Flat;

pub fn large(
    flat: &Flat,
    split: &Split,
    regions: &[Vec<Region>; family::COUNT],
    forest: &Forest,
) -> LargeTables {
    let in_leaves = |family_index: usize| {
        forest.store.leaves[family_index].iter().map(move |region| &regions[family_index][*region as usize])
    };
    let records_v4: Vec<RecordV4> =
        in_leaves(family::V4).map(|region| record_v4(region, &flat.entries)).collect();
    let records_v6: Vec<RecordV6> =
        in_leaves(family::V6).map(|region| record_v6(region, &flat.entries)).collect();
    LargeTables {
        wide_words: split.wide_words as u32,
        bits: bytes(&split.bits),
        ranks: bytes(&ranks(split)),
        roots: bytes(forest.roots.as_flattened()),
        nodes: bytes(&forest.store.nodes),
        children: bytes(&forest.store.children),
        records_v4: bytes(&records_v4),
        records_v6: bytes(&records_v6),
    }
}

/// Returns the number of wide entries before each entry.
fn ranks(split: &Split) -> Vec<u32> {
    let mut ranks = Vec::with_capacity(split.column.len());
    let mut wide_entries = 0;
    for column in &split.column {
        ranks.push(wide_entries);
        if column.is_none() {
            wide_entries += 1;
        }
    }
    ranks
}

fn record_v4(region: &Region, entries: &[Entry]) -> RecordV4 {
    let source = region.words[word::SOURCE_LOW];
    let destination = region.words[word::DESTINATION_LOW];
    RecordV4 {
        record: record(region, entries),
        first_source: source.first as u32,
        last_source: source.last as u32,
        first_destination: destination.first as u32,
        last_destination: destination.last as u32,
    }
}

fn record_v6(region: &Region, entries: &[Entry]) -> RecordV6 {
    let [source_high, source_low, destination_high, destination_low, ..] = region.words;
    RecordV6 {
        record: record(region, entries),
        first_source: [source_high.first, source_low.first],
        last_source: [source_high.last, source_low.last],
        first_destination: [destination_high.first, destination_low.first],
        last_destination: [destination_high.last, destination_low.last],
    }
}

fn record(region: &Region, entries: &[Entry]) -> Record {
    let entry = &entries[usize::from(region.entry)];
    let mut flags = if region.accepts_later_fragments { record_flags::LATER } else { 0 };
    if entry.action == EntryAction::Drop as u8 {
        flags |= record_flags::DROPS;
    }
    if entry.flags & entry_flags::DROP_LATER != 0 {
        flags |= record_flags::DROPS_LATER;
    }
    // A word that accepts any value is stored as a flag, with an empty span.
    let mut span_or_set_flag = |word: usize, any: Span<u64>, flag: u8| {
        let accepted = region.words[word];
        if accepted == any {
            flags |= flag;
            return Span { first: 0, last: 0 };
        }
        Span { first: accepted.first as u16, last: accepted.last as u16 }
    };
    let protocol = span_or_set_flag(word::PROTOCOL, ANY_PROTOCOL, record_flags::ANY_PROTOCOL);
    let source_port = span_or_set_flag(word::SOURCE_PORT, ANY_PORT, record_flags::ANY_SOURCE_PORT);
    let destination_port =
        span_or_set_flag(word::DESTINATION_PORT, ANY_PORT, record_flags::ANY_DESTINATION_PORT);
    Record {
        entry: region.entry,
        column: region.column,
        slot: 0,
        protocol: protocol.first as u8,
        flags,
        first_source_port: source_port.first,
        last_source_port: source_port.last,
        first_destination_port: destination_port.first,
        last_destination_port: destination_port.last,
    }
}
