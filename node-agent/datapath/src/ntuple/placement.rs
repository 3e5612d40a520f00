//! Chooses the locations of filters, and the changes that lead there. It does no I/O.

use std::collections::BTreeMap;

use super::driver::{ANY_LOCATION, Table};
use super::filter::Filter;

/// Sluice's filters by location, in the form of [`Filter::encode`].
pub(super) type Owned = BTreeMap<u32, Filter>;

/// Removals come first, because drivers reject two filters with the same match, and some reject different masks.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Changes {
    pub remove: Vec<u32>,
    /// The index of a wanted filter, and its location.
    pub insert: Vec<(usize, u32)>,
}

/// Returns the changes that turn `owned` into `wanted`, or the number of filters that would fit.
pub(super) fn changes(table: &Table, owned: &Owned, wanted: &[Filter]) -> Result<Changes, usize> {
    if owned.values().eq(wanted) {
        return Ok(Changes::default());
    }
    let locations: Vec<u32> = if table.driver_chooses {
        let current_location =
            |filter| owned.iter().find(|(_, installed)| *installed == filter).map(|(location, _)| *location);
        wanted.iter().map(|filter| current_location(filter).unwrap_or(ANY_LOCATION)).collect()
    } else {
        ascending_locations(table, owned, wanted.len())?
    };
    let mut kept = Vec::new();
    let mut insert = Vec::new();
    for (index, location) in locations.into_iter().enumerate() {
        if owned.get(&location) == Some(&wanted[index]) {
            kept.push(location);
        } else {
            insert.push((index, location));
        }
    }
    let remove = owned.keys().copied().filter(|location| !kept.contains(location)).collect();
    Ok(Changes { remove, insert })
}

/// Returns locations in ascending order, because the lowest location takes precedence.
///
/// They start in the middle of the table. Scripts tend to overwrite the first locations, and `ethtool -N` fills the table from
/// its end.
fn ascending_locations(table: &Table, owned: &Owned, count: usize) -> Result<Vec<u32>, usize> {
    let middle = table.size / 2;
    let mut locations: Vec<u32> = (middle..table.size)
        .chain((0..middle).rev())
        .filter(|location| !table.used.contains(location) || owned.contains_key(location))
        .take(count)
        .collect();
    locations.sort_unstable();
    if locations.len() == count { Ok(locations) } else { Err(locations.len()) }
}
