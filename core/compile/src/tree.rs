//! Builds decision trees for plans with more entries than a row has bits. `ebpf/abi/src/large.rs` describes
//! the tables.
//!
//! `split` chooses the wide entries and the columns of the others. `regions` turns narrow entries into boxes
//! of intervals. `forest` builds the trees with `cut`, `store` deduplicates their parts, and `encode`
//! serialises them.
//!
//! Entries that the trees cannot separate become wide, and the trees are rebuilt. If the result exceeds a
//! limit, the compiler tries other thresholds for narrow addresses before it rejects the plan.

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

/// The minimum prefix lengths of a narrow address, in the order in which they are tried. IPv6 lengths are
/// halved.
const NARROW_THRESHOLDS: [u32; 4] = [12, 20, 24, 8];
/// Maximum number of times that the trees are built with one threshold.
const ROUNDS: usize = 4;

pub fn tables(flat: &Flat) -> Result<FilterTables, CompileError> {
    let lists = regions::lists(flat);
    let wide = split::wide(flat, &lists)?;
    let mut errors = Vec::new();
    for threshold in NARROW_THRESHOLDS {
        match with_threshold(flat, &lists, wide.clone(), threshold) {
            Ok(tables) => return Ok(tables),
            Err(error) => errors.push(error),
        }
    }
    Err(errors.remove(0))
}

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
        if forest.alike.is_empty() {
            let bits = split.flat(flat);
            let tables = bitmap_tables(&bits);
            return Ok(tables.encode(
                &flat.entries,
                bits.entries.len(),
                encode::large(flat, &split, &regions, &forest),
            ));
        }
        if round == ROUNDS {
            return Err(forest.too_many_alike(flat));
        }
        for entry in &forest.alike {
            wide[usize::from(*entry)] = true;
        }
    }
    unreachable!("the last round returns")
}
