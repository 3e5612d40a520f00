//! Lays out the tables that the kernel program addresses directly.

use sluice_abi::{Bit, Bound32, Entry, MAX_BITS, Node, RecordV4, RecordV6, Row, dimension, table};
use sluice_plan::{FilterTables, NodePlan};

use super::elements::{array, entries_with_slots, with_slots};
use super::spec::LoadSpec;
use super::{rejects, trie};
use crate::error::LoadError;
use crate::validate::BOUNDS;

/// Each table begins at a multiple of a cache line from the first.
const ALIGNMENT: usize = 64;

/// A table that is padded with zeros to a power-of-two number of elements.
pub struct DirectTable {
    pub name: &'static str,
    /// Its position in the map.
    pub offset: usize,
    pub bytes: Vec<u8>,
    /// The size of one element in bytes.
    pub element: usize,
}

impl DirectTable {
    /// Index of the last element.
    pub fn last(&self) -> u32 {
        (self.bytes.len() / self.element - 1) as u32
    }
}

/// Returns the directly addressed tables, in the order of [`table`].
pub fn addressed(plan: &NodePlan, spec: &LoadSpec) -> Result<Vec<DirectTable>, LoadError> {
    let mut tables = Vec::new();
    let mut end = 0usize;
    for number in 0..table::COUNT {
        let mut bytes = contents(&plan.filters.tables, spec, number)?;
        let name = table::NAMES[number];
        let element = element_size(number);
        if !bytes.len().is_multiple_of(element) {
            let problem = format!("{} bytes, not a multiple of {element}", bytes.len());
            return Err(LoadError::Plan { table: name, problem });
        }

        let padded_elements = (bytes.len() / element).max(1).next_power_of_two();
        bytes.resize(padded_elements * element, 0);
        let offset = end.next_multiple_of(ALIGNMENT);
        end = offset + bytes.len();
        tables.push(DirectTable { name, offset, bytes, element });
    }
    Ok(tables)
}

fn contents(tables: &FilterTables, spec: &LoadSpec, number: usize) -> Result<Vec<u8>, LoadError> {
    let large = &tables.large;
    Ok(match number {
        table::ENTRIES => {
            entries_with_slots(&rejects::marked(&tables.entries, &tables.rejects), &spec.entry_slots)
        }
        table::ROWS => tables.rows.clone(),
        table::DIRECT => tables.direct.clone(),
        table::BITS => large.bits.clone(),
        table::RANKS => ranks(&large.ranks),
        table::NODES => large.nodes.clone(),
        table::CHILDREN => large.children.clone(),
        table::RECORDS4 => with_slots(&large.records_v4, size_of::<RecordV4>(), &spec.entry_slots),
        table::RECORDS6 => with_slots(&large.records_v6, size_of::<RecordV6>(), &spec.entry_slots),
        table::SPORT => from_intervals(tables, dimension::SOURCE_PORT, |bounds| Some(trie::ports(bounds)))?,
        table::DPORT => {
            from_intervals(tables, dimension::DESTINATION_PORT, |bounds| Some(trie::ports(bounds)))?
        }
        table::SOURCE_TRIE => from_intervals(tables, dimension::SOURCE_V4, trie::addresses)?,
        table::DESTINATION_TRIE => from_intervals(tables, dimension::DESTINATION_V4, trie::addresses)?,
        _ => interval_dimension(number)
            .and_then(|(dimension, _)| tables.bounds.get(dimension))
            .cloned()
            .unwrap_or_default(),
    })
}

/// Appends a sentinel rank, because a packet may continue after the last entry.
fn ranks(ranks: &[u8]) -> Vec<u8> {
    let sentinel = if ranks.is_empty() { Vec::new() } else { (MAX_BITS as u32).to_ne_bytes().to_vec() };
    [ranks, &sentinel].concat()
}

/// Builds a table from a dimension's intervals. The table is empty if there are none, or if `make` returns
/// `None`.
fn from_intervals(
    tables: &FilterTables,
    dimension: usize,
    make: impl Fn(&[Bound32]) -> Option<Vec<u32>>,
) -> Result<Vec<u8>, LoadError> {
    let table = "bounds";
    let bounds = tables.bounds.get(dimension).map_or(&[][..], Vec::as_slice);
    let bounds: Vec<Bound32> = array(table, bounds)?;
    if bounds.is_empty() {
        return Ok(Vec::new());
    }
    if bounds[0].start != 0 || !bounds.is_sorted_by(|bound, next| bound.start < next.start) {
        let problem = format!("intervals of dimension {dimension} are not in ascending order from 0");
        return Err(LoadError::Plan { table, problem });
    }
    Ok(bytemuck::cast_slice(&make(&bounds).unwrap_or_default()).to_vec())
}

pub fn element_size(number: usize) -> usize {
    match number {
        table::ENTRIES => size_of::<Entry>(),
        table::ROWS => size_of::<Row>(),
        table::BITS => size_of::<Bit>(),
        table::NODES => size_of::<Node>(),
        table::RECORDS4 => size_of::<RecordV4>(),
        table::RECORDS6 => size_of::<RecordV6>(),
        table::SPORT | table::DPORT => size_of::<u32>(),
        _ => interval_dimension(number).map_or(size_of::<u32>(), |(_, element)| element),
    }
}

/// Returns the dimension whose intervals a table holds, and the size of one interval.
fn interval_dimension(number: usize) -> Option<(usize, usize)> {
    let &(dimension, _, element) = BOUNDS.iter().find(|(_, name, _)| *name == table::NAMES[number])?;
    Some((dimension, element))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A search in unsorted intervals would silently find the wrong row.
    #[test]
    fn unsorted_intervals_are_rejected() {
        for dimension in [dimension::DESTINATION_PORT, dimension::SOURCE_V4] {
            for (starts, sound) in [([0, 7], true), ([7, 0], false), ([0, 0], false), ([1, 7], false)] {
                let mut plan = NodePlan::default();
                let bounds = starts.map(|start| Bound32 { start, row: 0 });
                plan.filters.tables.bounds = vec![Vec::new(); dimension + 1];
                plan.filters.tables.bounds[dimension] = bytemuck::cast_slice(&bounds).to_vec();
                let made = addressed(&plan, &LoadSpec::default());
                assert_eq!(made.is_ok(), sound, "{starts:?}");
            }
        }
    }

    #[test]
    fn tables_are_padded_to_a_power_of_two() {
        let mut plan = NodePlan::default();
        plan.filters.tables.direct = vec![1; 4 * 5];
        let tables = addressed(&plan, &LoadSpec::default()).expect("sound");
        assert_eq!((tables[table::DIRECT].last(), &tables[table::DIRECT].bytes[20..]), (7, &[0; 12][..]));
        assert_eq!(tables[table::ROWS].last(), 0, "an empty table has one element");
    }
}
