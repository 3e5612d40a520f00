//! Lists the upcoming expiry times of a class, each with the filters that remain after it.

use std::collections::BTreeSet;

use sluice_index::Class;
use sluice_proto::MAX_SUCCESSORS;

/// Returns the next expiry times in Unix milliseconds, each with the class that remains. The leader adds later ones when it
/// plans again after the first expiry.
pub fn expiries(class: &Class, now: i64) -> impl Iterator<Item = (i64, Class)> {
    let moments: BTreeSet<i64> = class.filters.iter().filter_map(|filter| filter.expires).collect();
    moments.into_iter().filter(move |at| *at > now).take(MAX_SUCCESSORS).map(|at| {
        let mut rest = class.clone();
        rest.filters.retain(|filter| !filter.has_ended(at));
        (at, rest)
    })
}
