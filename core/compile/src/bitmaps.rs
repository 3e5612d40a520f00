//! Bitmaps of entries, and the table of rows that all dimensions share.

use std::collections::HashMap;

use sluice_abi::{ABSENT, LATER, Row, WORDS};

/// A set of entries with an incremental fingerprint, so that finding an equal row does not need to hash the
/// whole row.
#[derive(Clone, Copy, Default)]
pub struct EntrySet {
    row: Row,
    /// XOR of one random-looking number per entry in the set (Zobrist 1970).
    fingerprint: u64,
}

impl EntrySet {
    /// The first `entries` entries.
    pub fn all(entries: usize) -> EntrySet {
        let mut set = EntrySet::default();
        (0..entries).for_each(|entry| set.toggle(entry));
        set
    }

    pub fn insert(&mut self, entry: usize) {
        if !self.contains(entry) {
            self.toggle(entry);
        }
    }

    pub fn remove(&mut self, entry: usize) {
        if self.contains(entry) {
            self.toggle(entry);
        }
    }

    pub fn toggle(&mut self, entry: usize) {
        self.row[entry / 64] ^= 1 << (entry % 64);
        self.fingerprint ^= mix(entry as u64);
    }

    fn contains(&self, entry: usize) -> bool {
        self.row[entry / 64] & 1 << (entry % 64) != 0
    }
}

/// Returns the random-looking number of an entry. This is the finaliser of SplitMix64 (Steele, Lea, Flood 2014).
fn mix(entry: u64) -> u64 {
    let mut z = entry.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// Rows in the order of their first use; equal ones are stored once.
#[derive(Default)]
pub struct Rows {
    rows: Vec<Row>,
    /// The map is never iterated, so the output stays deterministic.
    by_fingerprint: HashMap<u64, Vec<u32>>,
}

impl Rows {
    /// Returns the index of the set's row, adding the row if it is new.
    pub fn intern(&mut self, set: &EntrySet) -> u32 {
        for &index in self.by_fingerprint.get(&set.fingerprint).into_iter().flatten() {
            if self.rows[index as usize] == set.row {
                return index;
            }
        }
        self.push(set)
    }

    /// Stores a dimension's special rows next to each other, and returns the index of the first. `absent` is the row for packets
    /// without the field, and `later` is the row for later fragments.
    pub fn intern_special(&mut self, absent: &EntrySet, later: &EntrySet) -> u32 {
        const { assert!(ABSENT == 0 && LATER == 1) };
        let neighbours = self.rows.array_windows().position(|[a, b]| *a == absent.row && *b == later.row);
        if let Some(first) = neighbours {
            return first as u32;
        }
        let first = self.push(absent);
        self.push(later);
        first
    }

    pub fn as_slice(&self) -> &[Row] {
        &self.rows
    }

    fn push(&mut self, set: &EntrySet) -> u32 {
        const { assert!(WORDS * 64 <= u16::MAX as usize, "the number of an entry must fit a u16") };
        let index = self.rows.len() as u32;
        self.rows.push(set.row);
        self.by_fingerprint.entry(set.fingerprint).or_default().push(index);
        index
    }
}
