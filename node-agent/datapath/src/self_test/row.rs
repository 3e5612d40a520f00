//! Helpers for rows, the bitmaps of matching entries.

use sluice_abi::{Row, WORDS};

/// Whether the entry's bit is set in the row.
pub fn bit(row: &Row, entry: usize) -> bool {
    row.get(entry / 64).is_some_and(|word| word >> (entry % 64) & 1 == 1)
}

/// Returns the row of the interval that holds `value`. Each interval is given by its start, in ascending order.
pub fn row_containing<T: PartialOrd>(intervals: Vec<(T, Row)>, value: T) -> Row {
    intervals.into_iter().take_while(|(start, _)| *start <= value).last().map_or([0; WORDS], |(_, row)| row)
}
