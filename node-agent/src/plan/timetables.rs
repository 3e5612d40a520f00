//! Reads the timetables of address sets, which let timed entries expire without the operator.

use sluice_address_set::{AddressSet, Manifest, Timetable};
use sluice_proto::{TIMETABLE, timetable_of};

use crate::plan::manifests::Manifests;
use crate::store::Store;

/// The node expires an entry this many milliseconds late. A running operator has sent new contents by then, so the set is
/// rebuilt only once.
const DELAY_MS: i64 = 1_000;

/// Returns the set's addresses that have expired by `now`, which is in Unix milliseconds.
pub fn expired(store: &Store, manifests: &Manifests, set: &str, now: i64) -> AddressSet {
    let now = now.saturating_sub(DELAY_MS);
    let Some(manifest) = manifests.get(&timetable_of(set)) else { return AddressSet::default() };
    // Usually nothing has expired, and the first shard shows that.
    let first_expiry = timetables(store, manifest).next().and_then(|first| first.next_expiry(i64::MIN));
    if first_expiry.is_none_or(|at| at > now) {
        return AddressSet::default();
    }

    let Ok(manifest) = Manifest::decode(manifest) else { return AddressSet::default() };
    read(store, &manifest.shards).map_or_default(|timetable| timetable.expired(now))
}

/// Returns the first time later than `after` at which [`expired`] may change for any set.
pub fn next_expiry(store: &Store, manifests: &Manifests, after: i64) -> Option<i64> {
    let after = after.saturating_sub(DELAY_MS);
    let all = manifests.iter().filter(|(name, _)| name.ends_with(TIMETABLE));
    let next =
        all.filter_map(|(_, manifest)| timetables(store, manifest).find_map(|part| part.next_expiry(after)));
    next.min().map(|at| at.saturating_add(DELAY_MS))
}

/// Yields each shard as a timetable of its own.
fn timetables(store: &Store, manifest: &[u8]) -> impl Iterator<Item = Timetable> {
    let hashes = Manifest::decode(manifest).map_or_default(|manifest| manifest.shards);
    hashes.into_iter().map_while(move |hash| read(store, &[hash]))
}

/// Returns `None` for a damaged timetable, which must not keep the set from being loaded.
fn read(store: &Store, hashes: &[sluice_plan::Hash]) -> Option<Timetable> {
    match Timetable::from_shards(hashes, |hash| store.shards(&[hash]).ok()?.pop()?) {
        Ok(timetable) => Some(timetable),
        Err(error) => {
            tracing::warn!(%error, "cannot read a timetable, so only the operator ends its entries");
            None
        }
    }
}
