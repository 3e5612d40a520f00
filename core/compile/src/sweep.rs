//! Splits a dimension into disjoint intervals, each with the row of the entries that accept it.

use sluice_policy::Ranges;

use crate::bitmaps::{EntrySet, Rows};

/// From `start` up to the next interval's start, the entries of `row` match.
pub struct Interval {
    pub start: u128,
    pub row: u32,
}

/// The values that one entry accepts in a dimension.
pub struct Accepted {
    pub entry: usize,
    pub values: Ranges,
}

/// Returns the intervals of the values up to `max_value`, each converted by `encode`. Adjacent intervals have different rows.
/// `open` has the entries that accept every value.
///
/// It walks the sorted edges of all ranges and toggles one entry's bit at each, in O(n log n).
pub fn sweep<B>(
    accepted: &[Accepted],
    open: &EntrySet,
    max_value: u128,
    rows: &mut Rows,
    encode: fn(Interval) -> B,
) -> Vec<B> {
    let mut edges = edges(accepted, max_value).into_iter().peekable();
    let mut matching = *open;
    let mut start = 0;
    let mut previous_row = None;
    let mut intervals = Vec::new();
    loop {
        while let Some((_, entry)) = edges.next_if(|(value, _)| *value == start) {
            matching.toggle(entry);
        }
        let row = rows.intern(&matching);
        if previous_row != Some(row) {
            intervals.push(encode(Interval { start, row }));
            previous_row = Some(row);
        }
        let Some(&(next_start, _)) = edges.peek() else { return intervals };
        start = next_start;
    }
}

/// Returns the values at which an entry begins or ceases to match, each with that entry, in ascending order.
fn edges(accepted: &[Accepted], max_value: u128) -> Vec<(u128, usize)> {
    let mut edges = Vec::new();
    for Accepted { entry, values } in accepted {
        for &(first, last) in values.spans() {
            edges.push((first, *entry));
            if last < max_value {
                edges.push((last + 1, *entry));
            }
        }
    }
    edges.sort_unstable_by_key(|(value, _)| *value);
    edges
}
