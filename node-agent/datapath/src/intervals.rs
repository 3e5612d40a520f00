//! Decodes the sorted intervals of a plan's dimension, whose records have one of three sizes.

use bytemuck::Pod;
use sluice_abi::dimension::{DESTINATION_MAC, DESTINATION_V6, SOURCE_MAC, SOURCE_V6};
use sluice_abi::{Bound32, Bound64, Bound128};
use sluice_plan::FilterTables;

use crate::records::records;

/// An interval ends where the next one starts.
#[derive(Clone, Copy)]
pub struct Interval {
    pub start: u128,
    /// An index into the rows.
    pub row: u32,
}

pub fn of(tables: &FilterTables, dimension: usize) -> Box<dyn Iterator<Item = Interval> + '_> {
    let bytes = tables.bounds.get(dimension).map_or(&[][..], Vec::as_slice);
    match dimension {
        SOURCE_V6 | DESTINATION_V6 => decode(bytes, |Bound128 { high, low, row, .. }| Interval {
            start: u128::from(high) << 64 | u128::from(low),
            row,
        }),
        SOURCE_MAC | DESTINATION_MAC => {
            decode(bytes, |Bound64 { start, row, .. }| Interval { start: start.into(), row })
        }
        _ => decode(bytes, |Bound32 { start, row }| Interval { start: start.into(), row }),
    }
}

fn decode<Bound: Pod>(
    bytes: &[u8],
    convert: fn(Bound) -> Interval,
) -> Box<dyn Iterator<Item = Interval> + '_> {
    Box::new(records(bytes).map(convert))
}
