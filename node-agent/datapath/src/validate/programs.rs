//! Checks a plan's match programs before they are translated.

use sluice_abi::{Entry, Feature, entry_flags};
use sluice_plan::FilterTables;
use sluice_plan::match_program::MAX_SIZE;

use super::table::{elements, ensure};
use crate::error::{Error, Result};

const TABLE: &str = "programs";

/// A rule whose checks were lost would match too much, so the entries' flags must agree with the section.
pub fn check(tables: &FilterTables) -> Result<()> {
    let section = &tables.programs;
    let entries = elements::<Entry>("entries", &tables.entries)?;

    let flagged = (0..entries.len()).filter(|entry| entries[*entry].flags & entry_flags::CHECKED != 0);
    let flags_agree = flagged.eq(section.entries.iter().map(|checked| usize::from(checked.entry)));
    let needed_features = Feature::Checks.bits() | Feature::Continuing.bits();
    let features_agree = section.entries.is_empty() || tables.features & needed_features == needed_features;
    ensure(flags_agree && features_agree, TABLE, || "they do not match the entries".to_owned())?;

    let mut checks = section.entries.iter().flat_map(|checked| &checked.checks);
    let programs_exist = checks.all(|check| usize::from(check.program) < section.programs.len());
    ensure(programs_exist, TABLE, || "a check refers to a missing program".to_owned())?;

    ensure(section.size() <= MAX_SIZE, TABLE, || {
        format!("{} instructions, at most {MAX_SIZE}", section.size())
    })?;
    for (number, program) in section.programs.iter().enumerate() {
        if let Err(error) = program.code.validate() {
            return Err(Error::InvalidPlan { table: TABLE, detail: format!("program {number}: {error}") });
        }
    }
    Ok(())
}
