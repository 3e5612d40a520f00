//! Derives the timetables of the address sets that filters use, so that nodes can end timed entries by themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ipnet::IpNet;
use sluice_address_set::{Manifest, Shard, Timetable};
use sluice_policy::{ListRef, SetDefinition};
use sluice_sets::{Contents, ListState, Resolution, resolve};

/// The manifest and the shards of a timetable.
pub type EncodedTimetable = Arc<(Manifest, Vec<Shard>)>;

pub(crate) type Definitions<'a> = BTreeMap<&'a str, &'a SetDefinition>;
type Lists<'a> = &'a dyn Fn(&SetDefinition, &ListRef) -> Option<ListState>;

/// A time at which every timed entry has expired.
const END_OF_TIME: i64 = i64::MAX;

#[derive(Debug, Default)]
pub(crate) struct Timetables {
    /// The sets as they will be once all timed entries have expired.
    lasting: BTreeMap<String, Resolution>,
    cached: BTreeMap<String, CachedTimetable>,
}

/// A timetable with its inputs, which rarely change.
#[derive(Debug)]
struct CachedTimetable {
    timed: Vec<(i64, IpNet)>,
    lasting: Arc<Contents>,
    encoded: EncodedTimetable,
}

impl Timetables {
    /// `resolved` is the result of [`resolve`] for the same definitions, lists and time.
    pub fn update(
        &mut self,
        used: &BTreeSet<String>,
        definitions: &Definitions<'_>,
        list: Lists<'_>,
        resolved: &BTreeMap<String, Resolution>,
        now: i64,
    ) {
        let is_timed = |name: &str| resolved.get(name).is_some_and(|set| set.next_expiry.is_some());
        let has_timed_part = |name: &str| dependencies(name, definitions).into_keys().any(is_timed);
        // The contents of an unresolved set do not follow from its definition.
        let is_current = |name: &str| resolved.get(name).is_some_and(|set| set.unresolved.is_none());
        let needs_timetable = |name: &&String| {
            has_timed_part(name) && dependencies(name, definitions).into_keys().all(is_current)
        };
        let wanted: Vec<&String> = used.iter().filter(needs_timetable).collect();

        let needed: Definitions<'_> =
            wanted.iter().flat_map(|name| dependencies(name, definitions)).collect();
        // A set without timed entries shares its contents, which may be large.
        for &name in needed.keys() {
            if !has_timed_part(name)
                && let Some(resolution) = resolved.get(name)
            {
                self.lasting.insert(name.to_owned(), resolution.clone());
            }
        }
        self.lasting = resolve(&needed, list, &self.lasting, END_OF_TIME);

        self.encode(&wanted, definitions, list, now);
    }

    /// Keeps only the timetables of these sets, and encodes those whose inputs have changed.
    fn encode(&mut self, names: &[&String], definitions: &Definitions<'_>, list: Lists<'_>, now: i64) {
        let mut previous = std::mem::take(&mut self.cached);
        for &name in names {
            let lasting = self.lasting.get(name).filter(|set| set.unresolved.is_none());
            let Some(lasting) = lasting.and_then(|set| set.contents.clone()) else { continue };
            let timed = timed_entries(name, definitions, list, now);
            let encoded = match previous.remove(name) {
                Some(old) if Arc::ptr_eq(&old.lasting, &lasting) && old.timed == timed => old.encoded,
                _ => Arc::new(Timetable::new(&timed, &lasting.addresses).shards()),
            };
            self.cached.insert(name.clone(), CachedTimetable { timed, lasting, encoded });
        }
    }

    /// Returns the timetables that have records, by the name of their set.
    pub fn encoded(&self) -> BTreeMap<String, EncodedTimetable> {
        let filled = self.cached.iter().filter(|(_, cached)| {
            let (_, shards) = &*cached.encoded;
            !shards.is_empty()
        });
        filled.map(|(name, cached)| (name.clone(), cached.encoded.clone())).collect()
    }
}

/// Returns the expiry time and the prefix of each entry that expires after `now`, in the set or in one that it includes.
fn timed_entries(name: &str, definitions: &Definitions<'_>, list: Lists<'_>, now: i64) -> Vec<(i64, IpNet)> {
    let mut timed = Vec::new();
    for set in included_sets(name, definitions).into_values() {
        for entry in set.entries.iter() {
            if let Some(expiry) = entry.expires
                && expiry > now
            {
                timed.push((expiry, entry.prefix));
            }
        }
        let feeds = set.lists.iter().filter(|wanted| wanted.feed().is_some());
        for download in feeds.filter_map(|feed| list(set, feed)?.good) {
            timed.extend_from_slice(download.timetable.pending(now));
        }
    }
    timed
}

/// Returns the set and all sets that it includes.
pub(crate) fn included_sets<'a>(name: &str, definitions: &Definitions<'a>) -> Definitions<'a> {
    let with_excluded = false;
    reachable_sets(name, definitions, with_excluded)
}

/// Returns the set and all sets on which its contents depend.
fn dependencies<'a>(name: &str, definitions: &Definitions<'a>) -> Definitions<'a> {
    let with_excluded = true;
    reachable_sets(name, definitions, with_excluded)
}

/// Returns the set and all that it includes, and optionally those that any of them excludes.
fn reachable_sets<'a>(name: &str, definitions: &Definitions<'a>, with_excluded: bool) -> Definitions<'a> {
    let mut reached = Definitions::new();
    let mut pending = vec![name];
    while let Some(name) = pending.pop() {
        let Some((name, set)) = definitions.get_key_value(name) else { continue };
        let is_new = reached.insert(*name, *set).is_none();
        if is_new {
            pending.extend(set.sets.iter().map(String::as_str));
            if with_excluded {
                pending.extend(set.except_sets.iter().map(String::as_str));
            }
        }
    }
    reached
}
