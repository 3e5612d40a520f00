//! Derives the timetables of the address sets that filters use, so that nodes can end timed entries by themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ipnet::IpNet;
use sluice_address_set::{Manifest, Shard, Timetable};
use sluice_policy::{ListRef, SetDefinition};
use sluice_sets::{Contents, ListState, Resolution, resolve};

/// The manifest and the shards of a timetable.
pub type EncodedTimetable = Arc<(Manifest, Vec<Shard>)>;

type Definitions<'a> = BTreeMap<&'a str, &'a SetDefinition>;

#[derive(Debug, Default)]
pub(crate) struct Timetables {
    /// The sets as they will be once all timed entries have expired.
    lasting: BTreeMap<String, Resolution>,
    known: BTreeMap<String, Known>,
}

/// A timetable with its inputs, which rarely change.
#[derive(Debug)]
struct Known {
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
        list: &dyn Fn(&SetDefinition, &ListRef) -> Option<ListState>,
        (resolved, now): (&BTreeMap<String, Resolution>, i64),
    ) {
        let is_timed = |name: &str| resolved.get(name).is_some_and(|set| set.next_expiry.is_some());
        let has_timed = |name: &str| parts(name, definitions, true).into_keys().any(is_timed);
        // The contents of an unresolved set do not follow from its definition.
        let is_current = |name: &str| resolved.get(name).is_some_and(|set| set.unresolved.is_none());
        let wanted = used.iter().filter(|name| has_timed(name));
        let wanted: Vec<&String> =
            wanted.filter(|name| parts(name, definitions, true).into_keys().all(is_current)).collect();

        let needed: Definitions<'_> = wanted.iter().flat_map(|name| parts(name, definitions, true)).collect();
        let stripped: Vec<_> = needed.iter().map(|(name, set)| (*name, without_timed_entries(set))).collect();
        // A set without timed entries shares its contents, which may be large.
        self.lasting.extend(
            needed.keys().filter(|name| !has_timed(name)).filter_map(|name| {
                resolved.get_key_value(*name).map(|(name, set)| (name.clone(), set.clone()))
            }),
        );
        self.lasting =
            resolve(&stripped.iter().map(|(name, set)| (*name, set)).collect(), list, &self.lasting, now);

        let mut before = std::mem::take(&mut self.known);
        for name in wanted {
            let lasting = self.lasting.get(name).filter(|set| set.unresolved.is_none());
            let Some(lasting) = lasting.and_then(|set| set.contents.clone()) else { continue };
            let entries = parts(name, definitions, false).into_values().flat_map(|set| &set.entries);
            let timed: Vec<_> = entries
                .filter_map(|entry| Some((entry.expires.filter(|at| *at > now)?, entry.prefix)))
                .collect();
            let same =
                before.remove(name).filter(|old| Arc::ptr_eq(&old.lasting, &lasting) && old.timed == timed);
            let encode = || Arc::new(Timetable::new(&timed, &lasting.addresses).shards());
            let encoded = same.map_or_else(encode, |old| old.encoded);
            self.known.insert(name.clone(), Known { timed, lasting, encoded });
        }
    }

    /// Returns the timetables that have records, by the name of their set.
    pub fn encoded(&self) -> BTreeMap<String, EncodedTimetable> {
        let filled = self.known.iter().filter(|(_, known)| !known.encoded.1.is_empty());
        filled.map(|(name, known)| (name.clone(), known.encoded.clone())).collect()
    }
}

/// Returns the set and all that it includes, and optionally those that any of them excludes.
fn parts<'a>(name: &str, definitions: &Definitions<'a>, with_excluded: bool) -> Definitions<'a> {
    let (mut found, mut pending) = (Definitions::new(), vec![name]);
    while let Some(name) = pending.pop() {
        if let Some((name, set)) = definitions.get_key_value(name)
            && found.insert(*name, *set).is_none()
        {
            let excluded = set.except_sets.iter().filter(|_| with_excluded);
            pending.extend(set.sets.iter().chain(excluded).map(String::as_str));
        }
    }
    found
}

fn without_timed_entries(set: &SetDefinition) -> SetDefinition {
    let mut lasting = set.clone();
    lasting.entries.retain(|entry| entry.expires.is_none());
    lasting
}
