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
    let Some(Policy::Filter(newest)) = entry.last_valid.as_ref().filter(|_| !entry.deleted) else {
        return (None, None);
    };
    // The active version keeps its sets, even if their objects were deleted.
    let in_force = entry.active_filter();
    if in_force.is_some_and(|known| known.object.generation == newest.object.generation) {
        return (Some(newest), None);
    }
    match check_sets(newest, known) {
        None => (Some(newest), None),
        Some(_) if may_start(entry, newest, known, unloaded) => (Some(newest), None),
        refused => (in_force, refused),
    }
}
