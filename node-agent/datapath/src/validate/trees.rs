//! Validates the tables of the decision-tree classifier.
//!
//! Every child must be an existing node or leaf, and every path must terminate.

use sluice_abi::{
    Bit, MAX_BITS, MAX_CHILDREN, MAX_DEPTH, MAX_LEAF, MAX_RECORDS, NO_ENTRY, Node, Record, RecordV4,
    RecordV6, TREES, family, leaf, word,
};
use sluice_plan::Filters;

use super::table::{elements, ensure};
use crate::error::{Error, Result};

struct Sizes {
    entries: usize,
    bits: usize,
    children: usize,
    /// By family.
    records: [usize; family::COUNT],
}

/// Returns the number of bits in a row.
pub fn check(filters: &Filters, entries: usize) -> Result<usize> {
    let tables = &filters.tables.large;
    let bits: Vec<Bit> = elements("bits", &tables.bits)?;
    let ranks: Vec<u32> = elements("ranks", &tables.ranks)?;
    let nodes: Vec<Node> = elements("nodes", &tables.nodes)?;
    let children: Vec<u32> = elements("children", &tables.children)?;
    let v4: Vec<RecordV4> = elements("records of IPv4", &tables.records_v4)?;
    let v6: Vec<RecordV6> = elements("records of IPv6", &tables.records_v6)?;
    let roots: Vec<[u32; TREES]> = elements("roots", &tables.roots)?;
    let records = [v4.len(), v6.len()];
    let sizes = Sizes { entries, bits: bits.len(), children: children.len(), records };
    sizes.check(tables.wide_words as usize, ranks.len())?;
    ensure(roots.len() == family::COUNT, "roots", || format!("{} families", roots.len()))?;
    for bit in &bits {
        let known = bit.entry == NO_ENTRY || usize::from(bit.entry) < entries;
        ensure(known, "bits", || format!("{bit:?} of {entries} entries"))?;
    }
    for rank in ranks {
        ensure(rank as usize <= sizes.bits, "ranks", || format!("{rank} of {} bits", sizes.bits))?;
    }
    for record in v4.iter().map(|record| &record.record).chain(v6.iter().map(|record| &record.record)) {
        sizes.check_record(record)?;
    }
    for (ip_family, roots) in roots.iter().enumerate() {
        check_trees(&sizes, ip_family, roots, &nodes, &children)?;
    }
    Ok(bits.len())
}

impl Sizes {
    fn check(&self, wide_words: usize, ranks: usize) -> Result<()> {
        let Sizes { entries, bits, children, records } = self;
        ensure(*bits <= MAX_BITS && wide_words * 64 <= *bits, "bits", || {
            format!("{bits}, {wide_words} words wide")
        })?;
        ensure(ranks == *entries, "ranks", || format!("{ranks} for {entries} entries"))?;
        ensure(*children <= MAX_CHILDREN, "children", || format!("{children}, at most {MAX_CHILDREN}"))?;
        ensure(records.iter().all(|records| *records <= MAX_RECORDS), "records", || {
            format!("{records:?}, at most {MAX_RECORDS}")
        })
    }

    fn check_record(&self, record: &Record) -> Result<()> {
        let is_valid = usize::from(record.entry) < self.entries && usize::from(record.column) < self.bits;
        ensure(is_valid, "records", || {
            format!("{record:?} of {} entries and {} bits", self.entries, self.bits)
        })
    }
}

/// Walks the trees breadth-first, visiting each node once per level.
fn check_trees(
    sizes: &Sizes,
    ip_family: usize,
    roots: &[u32],
    nodes: &[Node],
    children: &[u32],
) -> Result<()> {
    let mut level = roots.to_vec();
    for _ in 0..=MAX_DEPTH {
        let mut next_level = Vec::new();
        for child in level {
            if leaf::is(child) {
                let end = leaf::start(child) as usize + leaf::count(child) as usize;
                let fits = end <= sizes.records[ip_family] && leaf::count(child) <= MAX_LEAF;
                ensure(fits, "children", || {
                    format!("a leaf up to record {end} of {}", sizes.records[ip_family])
                })?;
                continue;
            }
            let Some(node) = nodes.get(child as usize) else {
                let detail = format!("node {child} of {}", nodes.len());
                return Err(Error::InvalidPlan { table: "children", detail });
            };
            let end = node.children as usize + usize::from(node.last) + 1;
            let is_valid = usize::from(node.word) < word::COUNT
                && u32::from(node.shift) < u64::BITS
                && end <= sizes.children;
            ensure(is_valid, "nodes", || format!("{node:?} of {} children", sizes.children))?;
            next_level.extend(&children[node.children as usize..end]);
        }
        next_level.sort_unstable();
        next_level.dedup();
        level = next_level;
    }
    ensure(level.is_empty(), "nodes", || format!("a path deeper than {MAX_DEPTH}"))
}
