//! Compiles the filter part of a plan.

use sluice_abi::MAX_BITS;
use sluice_plan::{Failsafe, FailsafeRules, FilterTables, Filters, LargeTables};

use crate::action_params::{Settings, settings};
use crate::dimensions::bitmap_tables;
use crate::encode::{Tables, bytes};
use crate::error::CompileError;
use crate::flatten::{Flat, flatten, ordered};
use crate::inline::straight;
use crate::input::ClassInput;
use crate::programs::programs;
use crate::rejects::rejects;
use crate::split::Split;
use crate::steering::steering;
use crate::{failsafe, tree};

pub struct CompiledFilters {
    /// In evaluation order.
    pub filters: Filters,
    pub entries: usize,
    /// The names of the address sets, in the order of their bits.
    pub sets: Vec<String>,
    pub failsafe_rules: Option<FailsafeRules>,
}

pub fn filters(input: &ClassInput, failsafe: &Failsafe) -> Result<CompiledFilters, CompileError> {
    let filters = ordered(&input.filters);
    let split: Vec<Split> = filters.iter().map(|filter| Split::new(filter, &failsafe.ports)).collect();
    let applies_at_failsafe = split.iter().any(Split::applies_at_failsafe);
    let failsafe_sets =
        if input.has_built_in_sets { failsafe::sets(failsafe, applies_at_failsafe) } else { Vec::new() };
    let mut flat = flatten(&split, &failsafe_sets)?;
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
    Ok(CompiledFilters {
        entries: flat.entries.len(),
        sets: flat.sets.iter().map(|name| (*name).to_owned()).collect(),
        failsafe_rules: applies_at_failsafe.then(|| failsafe::rules(&flat.parts)),
        filters: Filters { parts: flat.parts, tables },
    })
}

fn tables_without_trees(flat: &Flat) -> FilterTables {
    bitmap_tables(flat).encode(&flat.entries, flat.entries.len(), LargeTables::default())
}
