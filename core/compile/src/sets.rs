//! Compiles rules that use address sets.
//!
//! A plan does not contain the addresses of its sets, so sets have their own dimensions.

use sluice_abi::dimension;
use sluice_policy::{Match, PrefixSet, Rule};

use crate::bitmaps::EntrySet;
use crate::encode::Tables;
use crate::flatten::Flat;

pub fn sources(flat: &Flat, tables: &mut Tables) {
    add_side(
        flat,
        tables,
        |matches| matches.sources.as_ref(),
        dimension::SOURCE_SETS,
        dimension::DIRECT_SOURCE_SETS,
    );
}

pub fn destinations(flat: &Flat, tables: &mut Tables) {
    add_side(
        flat,
        tables,
        |matches| matches.destinations.as_ref(),
        dimension::DESTINATION_SETS,
        dimension::DIRECT_DESTINATION_SETS,
    );
}

/// Builds the dimension `index`. The row of the set with bit `n` is the element `first + n` of the direct table.
fn add_side(
    flat: &Flat,
    tables: &mut Tables,
    side: impl Fn(&Match) -> Option<&PrefixSet>,
    index: usize,
    first: u32,
) {
    let names_set = |rule: &Rule, name: &str| {
        side(&rule.matches).is_some_and(|side| side.sets.iter().any(|listed| listed == name))
    };
    let uses = |rule: &Rule| side(&rule.matches).is_some_and(|side| !side.sets.is_empty());
    let Some((users, open)) = flat.users(uses) else { return };
    let mut used_sets = 0;
    for (bit, name) in (0..).zip(&flat.sets) {
        let entries: Vec<usize> =
            users.iter().filter(|(_, rule)| names_set(rule, name)).map(|(entry, _)| *entry).collect();
        if entries.is_empty() {
            continue;
        }
        let mut row = EntrySet::default();
        entries.into_iter().for_each(|entry| row.insert(entry));
        tables.set_direct_row(first + bit, &row);
        used_sets |= 1 << bit;
    }
    let special = tables.rows.intern(&open);
    tables.enable_with_special_row(index, special);
    tables.set_address_sets(index, used_sets);
}
