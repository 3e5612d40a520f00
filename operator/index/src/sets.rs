//! Resolves the contents of address sets and validates the references that filters make to them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sluice_address_set::AddressSet;
use sluice_crds::{Kind, nearest};
use sluice_plan::{NEVER_BANNED, NODE_SUBNETS};
use sluice_policy::{CLUSTER, Feed, Filter, ListRef, Protection, Rule, SetDefinition};
use sluice_sets::{Contents, ListState, Resolution, resolve};

use crate::desired::ObjectKey;
use crate::entry::{IndexEntry, Policy};
use crate::hosts::HostState;
use crate::timetables::{Definitions, Timetables, included_sets};

/// The latest result of each feed.
pub type Feeds = BTreeMap<Feed, ListState>;

/// The resolved address sets, by name.
#[derive(Debug, Default)]
pub(crate) struct Sets {
    pub resolved: BTreeMap<String, Resolution>,
    pub timetables: Timetables,
    pub feeds: Arc<Feeds>,
    /// The built-in sets as they were committed before a restart.
    pub restored: BTreeMap<String, AddressSet>,
    /// The time against which entries expire, in Unix milliseconds.
    pub now: i64,
}

/// A reference to an address set that is missing or has no contents yet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {problem}")]
pub struct SetReferenceError {
    pub path: String,
    pub problem: String,
}

impl Sets {
    /// Restores the contents that were committed before a restart.
    pub fn restore(
        mut contents: BTreeMap<String, AddressSet>,
        entries: &BTreeMap<ObjectKey, IndexEntry>,
    ) -> Sets {
        let restored = [CLUSTER, NEVER_BANNED, NODE_SUBNETS]
            .into_iter()
            .filter_map(|name| contents.remove_entry(name))
            .collect();
        let definitions = entries.iter().filter_map(definition).collect();
        let resolved = contents.into_iter().map(|(name, addresses)| {
            let without_feeds = entries_beside_feeds(&name, &definitions);
            (name, Resolution::in_force(addresses, without_feeds))
        });
        Sets { resolved: resolved.collect(), restored, ..Sets::default() }
    }

    /// Resolves all sets again. Returns true if the contents or the status of any set changed.
    pub fn update(
        &mut self,
        entries: &BTreeMap<ObjectKey, IndexEntry>,
        hosts: &BTreeMap<String, HostState>,
        lists: &BTreeMap<ListRef, ListState>,
    ) -> bool {
        let list_state = |_: &SetDefinition, wanted: &ListRef| match wanted {
            ListRef::Feed(feed) => self.feeds.get(feed).cloned(),
            ListRef::Host(name) => hosts.get(name).map(HostState::list),
            other => lists.get(other).cloned(),
        };
        let existing = existing_definitions(entries).collect();
        let mut resolved = resolve(&existing, &list_state, &self.resolved, self.now);
        self.timetables.update(&in_use(entries), &existing, &list_state, &resolved, self.now);

        // Deleted sets remain while filters use them. Their external lists are no longer updated, but their entries still expire.
        let deleted = entries.iter().filter(|(_, entry)| entry.deleted).filter_map(definition).collect();
        let deleted = resolve(&deleted, &|_, _| None, &self.resolved, self.now);
        resolved.extend(deleted.into_iter().filter(|(_, resolution)| resolution.unresolved.is_none()));

        // Keep the old contents of sets that cannot be resolved again or that have no valid definition.
        for (name, old) in &self.resolved {
            if !resolved.contains_key(name) && entries.contains_key(&key(name)) {
                resolved.insert(name.clone(), old.lasting());
            }
        }

        let changed = resolved.len() != self.resolved.len()
            || resolved
                .iter()
                .any(|(name, new)| self.resolved.get(name).is_none_or(|old| !is_same(old, new)));
        self.resolved = resolved;
        changed
    }

    /// Returns the next expiry time of any entry.
    pub fn next_expiry(&self) -> Option<i64> {
        self.resolved.values().filter_map(|resolution| resolution.next_expiry).min()
    }

    /// Returns the names of the sets in the source, and whether each has contents.
    pub fn known<'a>(&self, entries: &'a BTreeMap<ObjectKey, IndexEntry>) -> BTreeMap<&'a str, bool> {
        let is_set =
            |(key, entry): &(&ObjectKey, &IndexEntry)| key.kind == Kind::XdpAddressSet && !entry.deleted;
        let has_contents =
            |name: &str| self.resolved.get(name).is_some_and(|resolution| resolution.contents.is_some());
        entries.iter().filter(is_set).map(|(key, _)| (key.name.as_str(), has_contents(&key.name))).collect()
    }

    pub fn contents(&self) -> impl Iterator<Item = (&String, &Arc<Contents>)> {
        self.resolved.iter().filter_map(|(name, resolution)| Some((name, resolution.contents.as_ref()?)))
    }
}

/// Returns the entries of a set and of those that it includes, if any of them has a feed.
///
/// Committed contents do not show which list an address came from. Until the lists are read again, all of them count as feeds.
fn entries_beside_feeds(name: &str, definitions: &Definitions<'_>) -> Option<AddressSet> {
    let included = included_sets(name, definitions);
    let has_feed = included.values().flat_map(|set| &set.lists).any(|list| list.feed().is_some());
    if !has_feed {
        return None;
    }
    Some(included.values().flat_map(|set| set.entries.iter()).map(|entry| entry.prefix).collect())
}

fn is_same(old: &Resolution, new: &Resolution) -> bool {
    let has_same_contents = match (&old.contents, &new.contents) {
        (Some(old), Some(new)) => Arc::ptr_eq(old, new),
        (None, None) => true,
        _ => false,
    };
    has_same_contents
        && old.unresolved == new.unresolved
        && old.faults == new.faults
        && old.warnings == new.warnings
        && old.next_expiry == new.next_expiry
}

/// Returns the name and the last valid definition of an entry, if it is a set.
fn definition<'a>((key, entry): (&'a ObjectKey, &'a IndexEntry)) -> Option<(&'a str, &'a SetDefinition)> {
    match &entry.last_valid {
        Some(Policy::Set(definition)) => Some((key.name.as_str(), definition)),
        _ => None,
    }
}

fn existing_definitions(
    entries: &BTreeMap<ObjectKey, IndexEntry>,
) -> impl Iterator<Item = (&str, &SetDefinition)> {
    entries.iter().filter(|(_, entry)| !entry.deleted).filter_map(definition)
}

/// Returns the feeds that existing sets refer to.
pub(crate) fn feeds(entries: &BTreeMap<ObjectKey, IndexEntry>) -> BTreeSet<Feed> {
    let lists = existing_definitions(entries).flat_map(|(_, definition)| &definition.lists);
    lists.filter_map(ListRef::feed).cloned().collect()
}

/// Returns the host names of existing sets.
pub(crate) fn hosts(entries: &BTreeMap<ObjectKey, IndexEntry>) -> impl Iterator<Item = &String> {
    existing_definitions(entries).flat_map(|(_, definition)| &definition.lists).filter_map(ListRef::host)
}

/// Returns an error for the first unusable set of a filter. `known` maps each existing set to whether it has contents.
pub fn check_sets(filter: &Filter, known: &BTreeMap<&str, bool>) -> Option<SetReferenceError> {
    first_unusable(rule_references(filter).into_iter(), known)
}

/// Returns the first `neverDrop` set that has no contents. A deleted set keeps its contents while a protection names it.
pub(crate) fn check_never_drop(
    protection: &Protection,
    sets: &Sets,
    known: &BTreeMap<&str, bool>,
) -> Option<SetReferenceError> {
    let missing = never_drop_references(protection)
        .filter(|(_, name)| sets.contents().all(|(loaded, _)| loaded != *name));
    first_unusable(missing, known)
}

/// Like [`check_sets`], for the `neverDrop` sets of a protection.
pub fn check_never_drop_sets(
    protection: &Protection,
    known: &BTreeMap<&str, bool>,
) -> Option<SetReferenceError> {
    first_unusable(never_drop_references(protection), known)
}

fn never_drop_references(protection: &Protection) -> impl Iterator<Item = (String, &String)> {
    let names = protection.never_drop_sets.iter().enumerate();
    names.map(|(index, name)| (format!("spec.neverDrop.sets[{index}]"), name))
}

fn first_unusable<'a>(
    mut references: impl Iterator<Item = (String, &'a String)>,
    known: &BTreeMap<&str, bool>,
) -> Option<SetReferenceError> {
    references.find_map(|(path, name)| {
        let problem = match known.get(name.as_str()) {
            Some(true) => return None,
            Some(false) => {
                format!("the XdpAddressSet \"{name}\" has no contents yet: see its status")
            }
            None => {
                let hint = match nearest(name, known.keys().copied()) {
                    Some(near) => format!("did you mean {near}?"),
                    None => "create an XdpAddressSet with that name, or remove the reference".to_owned(),
                };
                format!("there is no XdpAddressSet \"{name}\": {hint}")
            }
        };
        Some(SetReferenceError { path, problem })
    })
}

/// Returns the sets that `spec.rules` name, each with its field path.
fn rule_references(filter: &Filter) -> Vec<(String, &String)> {
    let mut references = Vec::new();
    for (rule_index, rule) in filter.spec_rules().iter().enumerate() {
        let sides = [("sources", &rule.matches.sources), ("destinations", &rule.matches.destinations)];
        for (side, addresses) in sides {
            let Some(addresses) = addresses else { continue };
            for (index, name) in addresses.sets.iter().enumerate() {
                references.push((format!("spec.rules[{rule_index}].match.{side}.sets[{index}]"), name));
            }
        }
    }
    references
}

/// Returns the names of the sets that active filters and protections use.
pub(crate) fn in_use(entries: &BTreeMap<ObjectKey, IndexEntry>) -> BTreeSet<String> {
    let filter_sets = entries.values().flat_map(IndexEntry::filters).flat_map(Filter::sets);
    let protections =
        entries.values().flat_map(|entry| [entry.protection(), entry.newest_protection()]).flatten();
    let never_drop_sets = protections.flat_map(|protection| &protection.never_drop_sets);
    filter_sets.chain(never_drop_sets).cloned().collect()
}

/// Returns the rule name and set name of each reference to a deleted set.
pub(crate) fn deleted_references<'a>(
    filter: &'a Filter,
    entries: &BTreeMap<ObjectKey, IndexEntry>,
) -> Vec<(&'a str, &'a str)> {
    let is_deleted = |name: &str| entries.get(&key(name)).is_none_or(|entry| entry.deleted);
    let references_of = |rule: &'a Rule| rule.matches.sets().map(|name| (rule.name.as_str(), name.as_str()));
    filter.spec_rules().iter().flat_map(references_of).filter(|(_, name)| is_deleted(name)).collect()
}

pub(crate) fn key(name: &str) -> ObjectKey {
    ObjectKey::new(Kind::XdpAddressSet, "", name)
}
