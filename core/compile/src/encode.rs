//! Encodes the classifier's tables as map contents.

use bytemuck::Pod;
use sluice_abi::{
    Dimension, Entry, EntryAction, Feature, Pattern, Straight, dimension, entry_flags, features, tests,
};
use sluice_plan::steering::Steering;
use sluice_plan::{FilterTables, LargeTables, MatchPrograms};

use crate::bitmaps::{EntrySet, Rows};

/// The tables under construction.
pub struct Tables {
    pub rows: Rows,
    features: u64,
    dimensions: [Dimension; dimension::COUNT],
    direct: Vec<u32>,
    bounds: Vec<Vec<u8>>,
    patterns: Vec<u8>,
}

impl Tables {
    pub fn new() -> Tables {
        Tables {
            rows: Rows::default(),
            features: 0,
            dimensions: [Dimension::default(); dimension::COUNT],
            direct: Vec::new(),
            bounds: vec![Vec::new(); dimension::COUNT],
            patterns: Vec::new(),
        }
    }

    /// Enables a dimension without special rows.
    pub fn enable(&mut self, index: usize) {
        self.features |= features::dimension(index);
    }

    /// Enables a dimension whose field a packet may lack.
    pub fn enable_with_special_row(&mut self, index: usize, special: u32) {
        self.enable(index);
        self.dimensions[index].special = special;
    }

    /// Puts a row at one element of the directly indexed table.
    pub fn set_direct_row(&mut self, element: u32, row: &EntrySet) {
        let element = element as usize;
        self.direct.resize(self.direct.len().max(element + 1), 0);
        self.direct[element] = self.rows.intern(row);
    }

    /// Enables a dimension that the eBPF program searches, and stores the bounds of its intervals.
    pub fn set_bounds<B: Pod>(&mut self, index: usize, special: u32, bounds: &[B]) {
        self.enable_with_special_row(index, special);
        self.dimensions[index].intervals = bounds.len() as u32;
        self.bounds[index] = bytes(bounds);
    }

    /// Stores the bitmask of the address sets that a dimension uses. Such a dimension has no intervals, so the mask takes
    /// that field.
    pub fn set_address_sets(&mut self, index: usize, used: u32) {
        self.dimensions[index].intervals = used;
    }

    pub fn set_patterns(&mut self, patterns: &[Pattern]) {
        self.dimensions[dimension::PAYLOADS].intervals = patterns.len() as u32;
        self.patterns = bytes(patterns);
    }

    /// Encodes inlined rules. They need no lookups other than address sets and sockets.
    pub fn straight(entries: &[Entry], straight: &[Straight]) -> FilterTables {
        let source_sets = straight.iter().fold(0, |sets, comparison| sets | comparison.source_sets);
        let destination_sets = straight.iter().fold(0, |sets, comparison| sets | comparison.destination_sets);
        let sides = [(dimension::SOURCE_SETS, source_sets), (dimension::DESTINATION_SETS, destination_sets)];
        let mut tables = Tables::new();
        for (index, sets) in sides.into_iter().filter(|(_, sets)| *sets != 0) {
            tables.enable(index);
            tables.set_address_sets(index, sets);
        }
        if straight.iter().any(|entry| entry.tests & tests::ESTABLISHED != 0) {
            tables.enable(dimension::ESTABLISHED);
        }
        FilterTables {
            features: Feature::Straight.bits() | tables.features | entry_features(entries),
            words: 1,
            dimensions: bytes(&tables.dimensions),
            entries: bytes(entries),
            straight: bytes(straight),
            ..FilterTables::default()
        }
    }

    /// `bits` is the number of bits that a row uses. Without decision trees, it equals the number of entries.
    pub fn encode(self, entries: &[Entry], bits: usize, large: LargeTables) -> FilterTables {
        let mut features = self.features | entry_features(entries);
        let mut words = bits.div_ceil(64).max(1);
        let has_trees = large != LargeTables::default();
        if has_trees {
            features |= Feature::Large.bits();
            words = words.next_power_of_two();
        }
        FilterTables {
            features,
            words: words as u32,
            dimensions: bytes(&self.dimensions),
            entries: bytes(entries),
            straight: Vec::new(),
            rows: bytes(self.rows.as_slice()),
            direct: bytes(&self.direct),
            bounds: self.bounds,
            large,
            limits: Vec::new(),
            bans: Vec::new(),
            rejects: Vec::new(),
            marks: Vec::new(),
            patterns: self.patterns,
            programs: MatchPrograms::default(),
            steering: Steering::default(),
        }
    }
}

/// Returns the bits of the features that the eBPF program needs for these entries.
fn entry_features(entries: &[Entry]) -> u64 {
    let audit = entry_flags::AUDIT_RULE | entry_flags::AUDIT_FILTER;
    let terminal_actions = [EntryAction::Pass as u8, EntryAction::Drop as u8];
    let continues = |entry: &Entry| {
        !terminal_actions.contains(&entry.action) || entry.flags & (audit | entry_flags::CONNECTION) != 0
    };
    let mut bits = 0;
    if !entries.is_empty() {
        bits |= Feature::Entries.bits();
    }
    if entries.iter().any(continues) {
        bits |= Feature::Continuing.bits();
    }
    if entries.iter().any(|entry| entry.flags & entry_flags::CHECKED != 0) {
        bits |= Feature::Checks.bits() | Feature::Continuing.bits();
    }
    for (action, bit) in [
        (EntryAction::RateLimit, Feature::Limits.bits()),
        (EntryAction::Mark, Feature::Marks.bits()),
        (EntryAction::Redirect, Feature::Steering.bits()),
        (EntryAction::Shape, Feature::Steering.bits()),
    ] {
        if entries.iter().any(|entry| entry.action == action as u8) {
            bits |= bit;
        }
    }
    bits
}

pub fn bytes<T: Pod>(elements: &[T]) -> Vec<u8> {
    bytemuck::cast_slice(elements).to_vec()
}
