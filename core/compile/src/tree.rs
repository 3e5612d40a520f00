//! Builds decision trees for plans with more entries than a row has bits. `ebpf/abi/src/large.rs` describes
//! the tables.
//!
//! A *wide* entry has its own bit in each row, as in a small plan. A *narrow* entry is found through the trees, by its addresses,
//! protocols and ports. Narrow entries whose other fields are equal share one bit, which is their *column*.
//!
//! `split` chooses the wide entries and the columns of the others. `regions` turns narrow entries into boxes
//! of intervals. `forest` builds the trees with `cut`, `store` deduplicates their parts, and `encode`
//! serialises them.
//!
//! Entries that the trees cannot separate become wide, and the trees are rebuilt. If the result exceeds a
//! limit, the compiler tries other thresholds for selective addresses before it rejects the plan.

mod cut;
mod encode;
mod forest;
mod regions;
mod space;
mod split;
mod store;

use sluice_plan::FilterTables;

use crate::dimensions::bitmap_tables;
use crate::error::CompileError;
use crate::flatten::Flat;
use forest::Forest;
use regions::Lists;
use split::Split;

/// The prefix lengths from which an address is selective enough to choose a tree, in the order in which they are tried. An
/// IPv6 prefix counts with half its length.
const PREFIX_THRESHOLDS: [u32; 4] = [12, 20, 24, 8];
/// Maximum number of times that the trees are built with one threshold.
const ROUNDS: usize = 4;

pub fn tables(flat: &Flat) -> Result<FilterTables, CompileError> {
    let lists = regions::lists(flat);
    let wide = split::wide(flat, &lists)?;
    let mut errors = Vec::new();
    for threshold in PREFIX_THRESHOLDS {
        match with_threshold(flat, &lists, wide.clone(), threshold) {
            Ok(tables) => return Ok(tables),
            Err(error) => errors.push(error),
        }
    }
    // Every threshold has failed. The error is that of the preferred one.
    Err(errors.remove(0))
}

/// Builds the tables with one threshold. Each round makes the entries wide that the previous trees could not separate.
fn with_threshold(
    flat: &Flat,
    lists: &[Option<Lists>],
    mut wide: Vec<bool>,
    threshold: u32,
) -> Result<FilterTables, CompileError> {
    for round in 1.. {
        let split = Split::new(flat, &wide)?;
        let regions = regions::regions(flat, lists, &split.column);
        let forest = Forest::grow(&regions, threshold);
        forest.check(flat, &regions)?;
        if forest.inseparable.is_empty() {
            let entry_per_bit = split.flat(flat);
            let tables = bitmap_tables(&entry_per_bit);
            return Ok(tables.encode(
                &flat.entries,
                entry_per_bit.entries.len(),
                encode::large(flat, &split, &regions, &forest),
            ));
        }
        if round == ROUNDS {
            return Err(forest.too_many_alike(flat));
        }
        for entry in &forest.inseparable {
            wide[usize::from(*entry)] = true;
        }
    }
    unreachable!("the last round returns")
}
