//! Logs each object that the source has deleted.

use std::collections::BTreeSet;

use sluice_crds::printable;
use sluice_index::{Index, ObjectKey};

/// Applies `change` to the index, and logs the objects that it deletes.
pub fn logged<T>(index: &mut Index, change: impl FnOnce(&mut Index) -> T) -> T {
    let before = live_keys(index);
    let result = change(index);
    for key in before.difference(&live_keys(index)) {
        tracing::info!(object = %printable(&key.to_string()), "deleted");
    }
    result
}

/// Calls [`Index::set_working`]. It runs for every status, so the keys are compared only while a deletion waits.
pub fn complete_renames(index: &mut Index, working: BTreeSet<(String, i64)>) -> bool {
    if index.stand_ins().is_empty() {
        index.set_working(working)
    } else {
        logged(index, |index| index.set_working(working))
    }
}

fn live_keys(index: &Index) -> BTreeSet<ObjectKey> {
    index.state().entries.iter().filter(|(_, entry)| !entry.deleted).map(|(key, _)| key.clone()).collect()
}
