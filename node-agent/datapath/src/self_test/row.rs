//! Helpers for rows, the bitmaps of matching entries.

use sluice_abi::Row;

/// Whether the entry's bit is set in the row.
pub fn bit(row: &Row, entry: usize) -> bool {
    row.get(entry / 64).is_some_and(|word| word >> (entry % 64) & 1 == 1)
}
