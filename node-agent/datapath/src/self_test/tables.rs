//! Decodes a plan's tables and looks up the row for a field's value.
//!
//! A row is a bitmap of the entries that accept a value, and a dimension is a field that rules match on. A dimension with few
//! values has an element for each of them in the direct table. The others have a sorted list of intervals.

use std::net::IpAddr;

use sluice_abi::{ABSENT, Config, Entry, Feature, Pattern, Row, Straight, WORDS, dimension, features};
use sluice_plan::{MatchPrograms, NodePlan};

use super::row::bit;
use super::sets::Sets;
use super::trees::Trees;
use crate::error::Result;
use crate::intervals::{self, Interval};
use crate::sets::KernelSets;
use crate::validate::elements;

pub struct Tables {
    pub config: Config,
    pub entries: Vec<Entry>,
    pub rows: Vec<Row>,
    /// The direct table, whose elements are indexes into `rows`.
    pub direct: Vec<u32>,
    /// By dimension.
    intervals: Vec<Vec<Interval>>,
    pub patterns: Vec<Pattern>,
    pub programs: MatchPrograms,
    pub sets: Sets,
    /// Set if the plan has more entries than a row has bits.
    pub trees: Option<Trees>,
}

impl Tables {
    pub fn new(plan: &NodePlan, sets: &KernelSets, config: &Config) -> Result<Tables> {
        let tables = &plan.filters.tables;
        let entries: Vec<Entry> = elements("entries", &tables.entries)?;
        let is_large = config.has(Feature::Large);
        Ok(Tables {
            config: *config,
            trees: if is_large { Some(Trees::new(&tables.large, entries.len())?) } else { None },
            entries,
            rows: elements("rows", &tables.rows)?,
            direct: elements("direct", &tables.direct)?,
            intervals: (0..tables.bounds.len())
                .map(|dimension| intervals::of(tables, dimension).collect())
                .collect(),
            patterns: elements("patterns", &tables.patterns)?,
            programs: tables.programs.clone(),
            sets: Sets(sets.values().cloned().collect()),
        })
    }

    /// Whether the entry's filter selects the interface.
    pub fn applies(&self, entry: usize) -> bool {
        self.bit_of(entry).is_some_and(|position| bit(&self.config.mask, position))
    }

    /// Returns an entry's bit in the rows. With decision trees, several entries may share a bit.
    pub fn bit_of(&self, entry: usize) -> Option<usize> {
        self.trees.as_ref().map_or(Some(entry), |trees| trees.bit_of(entry))
    }

    /// Whether the program looks this dimension up.
    pub fn uses(&self, dimension: usize) -> bool {
        self.config.features & features::dimension(dimension) != 0
    }

    /// Returns the inlined comparisons, if the plan uses them.
    pub fn straight(&self) -> Option<&[Straight]> {
        (self.config.has(Feature::Straight)).then_some(&self.config.straight)
    }

    /// Returns the row of packets that have no such field.
    pub fn absent(&self, dimension: usize) -> Row {
        self.row(self.config.dimensions[dimension].special + ABSENT)
    }

    pub fn direct_row(&self, index: u32) -> Row {
        self.direct.get(index as usize).map_or([0; WORDS], |row| self.row(*row))
    }

    pub fn intervals(&self, dimension: usize) -> &[Interval] {
        self.intervals.get(dimension).map_or(&[], Vec::as_slice)
    }

    pub fn address_row(&self, dimension: usize, address: IpAddr) -> Row {
        match address {
            IpAddr::V4(v4) => self.interval_row(dimension, v4.to_bits()),
            IpAddr::V6(v6) => self.interval_row(dimension, v6.to_bits()),
        }
    }

    /// Returns the row of the interval that holds `value`.
    pub fn interval_row(&self, dimension: usize, value: impl Into<u128>) -> Row {
        let value = value.into();
        let intervals = self.intervals(dimension);
        let begun = intervals.partition_point(|interval| interval.start <= value);
        intervals[..begun].last().map_or([0; WORDS], |interval| self.row(interval.row))
    }

    /// Whether the entry with this bit accepts the interval's values.
    pub fn accepts(&self, interval: &Interval, entry_bit: usize) -> bool {
        self.rows.get(interval.row as usize).is_some_and(|row| bit(row, entry_bit))
    }

    /// Yields the rows for the set memberships of a packet's source and destination.
    pub fn set_rows(&self, source: IpAddr, destination: IpAddr) -> impl Iterator<Item = Row> {
        let sides = [
            (dimension::SOURCE_SETS, dimension::DIRECT_SOURCE_SETS, source),
            (dimension::DESTINATION_SETS, dimension::DIRECT_DESTINATION_SETS, destination),
        ];
        let used = sides.into_iter().filter(|(dimension, ..)| self.uses(*dimension));
        used.map(|(dimension, first_set_index, address)| self.set_row(dimension, first_set_index, address))
    }

    /// Returns the entries that accept the address in [`dimension::SOURCE_SETS`] or [`dimension::DESTINATION_SETS`].
    ///
    /// Those are the entries that use no set, and the entries of each set that contains the address. The rows of the sets begin at
    /// `first_set_index` in the direct table.
    pub fn set_row(&self, dimension: usize, first_set_index: u32, address: IpAddr) -> Row {
        let containing_sets = self.sets.of(address) & self.used_sets(dimension);
        let mut row = self.absent(dimension);
        for set in (0..u32::BITS).filter(|set| containing_sets >> set & 1 == 1) {
            for (word, set_word) in row.iter_mut().zip(self.direct_row(first_set_index + set)) {
                *word |= set_word;
            }
        }
        row
    }

    /// Returns a bit for each set that an entry uses in this dimension. A dimension of sets keeps that mask in `intervals`.
    pub fn used_sets(&self, dimension: usize) -> u32 {
        self.config.dimensions[dimension].intervals
    }

    fn row(&self, index: u32) -> Row {
        self.rows.get(index as usize).copied().unwrap_or([0; WORDS])
    }
}
