//! Decodes a plan's tables and looks up the row for a field's value.
//!
//! A row is a bitmap of the entries that accept a value, and a dimension is a field that rules match on. A dimension with few
//! values has an element for each of them in the direct table. The others have a sorted list of intervals.

use std::net::IpAddr;

use bytemuck::Pod;
use sluice_abi::{
    ABSENT, Bound32, Bound64, Bound128, Config, Entry, Feature, Pattern, Row, Straight, WORDS, dimension,
    features,
};
use sluice_plan::{MatchPrograms, NodePlan};

use super::row::{bit, row_containing};
use super::sets::Sets;
use super::trees::Trees;
use crate::error::Result;
use crate::sets::KernelSets;
use crate::validate::elements;

pub struct Tables {
    pub config: Config,
    pub entries: Vec<Entry>,
    pub rows: Vec<Row>,
    /// The direct table, whose elements are indexes into `rows`.
    pub direct: Vec<u32>,
    /// The encoded intervals of each dimension.
    pub bounds: Vec<Vec<u8>>,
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
            bounds: tables.bounds.clone(),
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

    /// Returns the start and the row of every interval of a dimension with values of up to 32 bits.
    pub fn intervals(&self, dimension: usize) -> Vec<(u32, Row)> {
        self.bounds_of::<Bound32>(dimension)
            .into_iter()
            .map(|bound| (bound.start, self.row(bound.row)))
            .collect()
    }

    pub fn intervals_mac(&self, dimension: usize) -> Vec<(u64, Row)> {
        self.bounds_of::<Bound64>(dimension)
            .into_iter()
            .map(|bound| (bound.start, self.row(bound.row)))
            .collect()
    }

    pub fn intervals_v6(&self, dimension: usize) -> Vec<(u128, Row)> {
        let bounds = self.bounds_of::<Bound128>(dimension).into_iter();
        bounds
            .map(|bound| (u128::from(bound.high) << 64 | u128::from(bound.low), self.row(bound.row)))
            .collect()
    }

    pub fn address_row(&self, dimension: usize, address: IpAddr) -> Row {
        match address {
            IpAddr::V4(v4) => self.interval_row(dimension, u32::from(v4)),
            IpAddr::V6(v6) => row_containing(self.intervals_v6(dimension), u128::from(v6)),
        }
    }

    /// Returns the row of the interval that holds `value`.
    pub fn interval_row(&self, dimension: usize, value: u32) -> Row {
        row_containing(self.intervals(dimension), value)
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

    fn bounds_of<T: Pod>(&self, dimension: usize) -> Vec<T> {
        let bytes = self.bounds.get(dimension).map_or(&[][..], Vec::as_slice);
        bytes.chunks_exact(size_of::<T>()).map(bytemuck::pod_read_unaligned).collect()
    }

    fn row(&self, index: u32) -> Row {
        self.rows.get(index as usize).copied().unwrap_or([0; WORDS])
    }
}
