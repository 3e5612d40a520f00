//! Chooses the version of a filter that nodes can enforce with the available address sets.

use std::collections::{BTreeMap, BTreeSet};

use sluice_policy::Filter;

use crate::entry::{IndexEntry, Policy};
use crate::sets::{SetReferenceError, check_sets};
use crate::unloaded_sets::may_start;

/// Returns the newest version of a filter whose sets are available. If that is not the newest valid version, also returns the
/// reason.
pub(crate) fn usable<'a>(
    entry: &'a IndexEntry,
    known: &BTreeMap<&str, bool>,
    unloaded: &BTreeSet<String>,
) -> (Option<&'a Filter>, Option<SetReferenceError>) {
    if entry.deleted {
        return (None, None);
    }
    let Some(Policy::Filter(newest)) = &entry.last_valid else { return (None, None) };
    // The active version keeps its sets, even if their objects were deleted.
    let active = entry.active_filter();
    if active.is_some_and(|active| active.object.generation == newest.object.generation) {
        return (Some(newest), None);
    }
    match check_sets(newest, known) {
        None => (Some(newest), None),
        Some(_) if may_start(entry, newest, known, unloaded) => (Some(newest), None),
        error => (active, error),
    }
}
