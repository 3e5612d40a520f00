//! Compiles the filter part of a plan.

use sluice_abi::MAX_BITS;
use sluice_plan::{FilterTables, Filters, LargeTables};
use sluice_policy::Filter;

use crate::action_params::{Settings, settings};
use crate::dimensions::bitmap_tables;
use crate::encode::{Tables, bytes};
use crate::error::CompileError;
use crate::flatten::{Flat, flatten, ordered};
use crate::inline::straight;
use crate::programs::programs;
use crate::rejects::rejects;
use crate::split::Split;
use crate::steering::steering;
use crate::tree;

/// Returns the filters in evaluation order with their tables, and the number of entries.
pub fn filters(filters: &[&Filter]) -> Result<(Filters, usize), CompileError> {
    let filters = ordered(filters);
    let split: Vec<Split> = filters.iter().copied().map(Split::new).collect();
    let mut flat = flatten(&split)?;
    let Settings { limits, bans, marks } = settings(&mut flat);
    let steering = steering(&mut flat, &filters)?;
    let programs = programs(&flat)?;
    let rejects = rejects(&flat, &filters);
    let tables = match straight(&flat) {
        Some(straight) => Tables::straight(&flat.entries, &straight),
        None if flat.entries.len() <= MAX_BITS => tables_without_trees(&flat),
        None => tree::tables(&flat)?,
    };
    let tables = FilterTables {
        limits: bytes(&limits),
        marks: bytes(&marks),
        programs,
        steering,
        bans,
        rejects,
        ..tables
    };
    Ok((Filters { parts: flat.parts, tables }, flat.entries.len()))
}

fn tables_without_trees(flat: &Flat) -> FilterTables {
    bitmap_tables(flat).encode(&flat.entries, flat.entries.len(), LargeTables::default())
}
