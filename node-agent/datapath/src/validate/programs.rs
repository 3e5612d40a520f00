//! Checks a plan's match programs before they are translated.

use sluice_abi::{Entry, Feature, entry_flags};
use sluice_plan::FilterTables;
use sluice_plan::match_program::MAX_SIZE;

use super::table::{elements, ensure};
use crate::error::{Error, Result};

const TABLE: &str = "programs";

/// A rule whose checks were lost would match too much, so the entries' flags must agree with the section.
pub fn check(tables: &FilterTables) -> Result<()> {
    let (all, entries) = (&tables.programs, elements::<Entry>("entries", &tables.entries)?);
    let flagged = (0..entries.len()).filter(|entry| entries[*entry].flags & entry_flags::CHECKED != 0);
    let needed = Feature::Checks.bits() | Feature::Continuing.bits();
    let agree = flagged.eq(all.entries.iter().map(|checked| usize::from(checked.entry)))
        && (all.entries.is_empty() || tables.features & needed == needed);
    ensure(agree, TABLE, || "they do not match the entries".to_owned())?;
    let mut checks = all.entries.iter().flat_map(|checked| &checked.checks);
    let exist = checks.all(|check| usize::from(check.program) < all.programs.len());
    ensure(exist, TABLE, || "a check refers to a missing program".to_owned())?;
    ensure(all.size() <= MAX_SIZE, TABLE, || format!("{} instructions, at most {MAX_SIZE}", all.size()))?;
    all.programs.iter().enumerate().try_for_each(|(number, program)| {
        let invalid =
            |error| Error::InvalidPlan { table: TABLE, detail: format!("program {number}: {error}") };
        program.code.validate().map_err(invalid)
    })
}
