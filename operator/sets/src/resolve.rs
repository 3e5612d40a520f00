//! Computes the contents of all address sets from their definitions and lists.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sluice_address_set::{AddressSet, MAX_PREFIXES};
use sluice_crds::nearest;
use sluice_policy::{ListRef, SetDefinition, Unselected};

use crate::address_list::{AddressList, ListState};
use crate::contents::{Combined, Contents, Parts};
use crate::database::SelectionTooLarge;
use crate::error::ListError;
use crate::list::EVERY_ROW;
use crate::selection::{Selection, describe_absent};

/// The result of resolving one set.
#[derive(Clone, Debug, Default)]
pub struct Resolution {
    /// The active contents. `None` until all of the set's parts have been available at once.
    pub contents: Option<Arc<Contents>>,
    /// The reason why `contents` does not follow the newest definition.
    pub unresolved: Option<Unresolved>,
    /// The errors of lists whose last valid version is in use. Each message names its list.
    pub faults: Vec<String>,
    /// One of those faults is in a ConfigMap or a file, so the contents differ from what the user has written.
    pub ignores_an_edit: bool,
    /// Parts of lists that have no effect, each with its list.
    pub warnings: Vec<String>,
    /// The next expiry time of an entry, in Unix milliseconds.
    pub next_expiry: Option<i64>,
    parts: Option<Parts>,
}

impl Resolution {
    /// Wraps contents that are already active, and whose parts are unknown. See [`Contents::without_feeds`].
    pub fn in_force(addresses: AddressSet, without_feeds: Option<AddressSet>) -> Resolution {
        let entries = addresses.len() as u64;
        let contents = Contents::new(addresses, entries).with_written(without_feeds);
        Resolution { contents: Some(Arc::new(contents)), ..Resolution::default() }
    }

    /// Returns a copy for a set that cannot be resolved again. None of its entries will expire.
    pub fn lasting(&self) -> Resolution {
        Resolution { next_expiry: None, ..self.clone() }
    }
}

/// The reason why a set cannot be resolved.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unresolved {
    #[error("refers to the set \"{0}\", which does not exist{hint}", hint = unknown_set_hint(.1.as_deref()))]
    UnknownSet(String, Option<String>),
    #[error("refers to the set \"{0}\", which has no contents yet: see its status")]
    WithoutContents(String),
    #[error("includes itself: {}: remove one of these references", .0.join(" -> "))]
    Cycle(Vec<String>),
    #[error("{list}: {why}")]
    UnreadList { list: String, why: String },
    #[error("has {prefixes} prefixes after merging, but the limit is {MAX_PREFIXES}: split it")]
    TooLarge { prefixes: usize },
    #[error(transparent)]
    Selection(#[from] SelectionTooLarge),
}

fn unknown_set_hint(name: Option<&str>) -> String {
    name.map(|name| format!(": did you mean {name}?"))
        .unwrap_or_else(|| ": create it, or remove the reference".to_owned())
}

/// Resolves every definition, by name. `now` is in Unix milliseconds.
///
/// `before` is the result of the last call, or else the active contents. A set keeps those contents if it cannot be resolved, or
/// if its parts are unchanged.
pub fn resolve(
    definitions: &BTreeMap<&str, &SetDefinition>,
    list: &dyn Fn(&SetDefinition, &ListRef) -> Option<ListState>,
    before: &BTreeMap<String, Resolution>,
    now: i64,
) -> BTreeMap<String, Resolution> {
    let mut resolver = Resolver {
        definitions,
        list,
        before,
        now,
        done: BTreeMap::new(),
        visiting: BTreeSet::new(),
        has_cycle: false,
    };
    for name in definitions.keys() {
        resolver.visit(name);
    }
    resolver.done
}

struct Resolver<'a> {
    definitions: &'a BTreeMap<&'a str, &'a SetDefinition>,
    list: &'a dyn Fn(&SetDefinition, &ListRef) -> Option<ListState>,
    before: &'a BTreeMap<String, Resolution>,
    now: i64,
    done: BTreeMap<String, Resolution>,
    visiting: BTreeSet<&'a str>,
    /// A visit has returned to a set that is being visited. That happens before any set of a cycle is resolved.
    has_cycle: bool,
}

impl Resolver<'_> {
    /// Resolves a set after the sets that it refers to.
    fn visit(&mut self, name: &str) {
        let Some((&name, definition)) = self.definitions.get_key_value(name) else { return };
        if self.done.contains_key(name) {
            return;
        }
        if !self.visiting.insert(name) {
            self.has_cycle = true;
            return;
        }
        for inner in definition.named_sets() {
            self.visit(inner);
        }
        self.visiting.remove(name);
        let resolution = self.resolve_set(name, definition);
        self.done.insert(name.to_owned(), resolution);
    }

    fn resolve_set(&self, name: &str, definition: &SetDefinition) -> Resolution {
        let old = self.before.get(name).cloned().unwrap_or_default();
        let is_live = |expires: Option<i64>| expires.is_none_or(|at| at > self.now);
        let expiries = definition.entries.iter().filter_map(|entry| entry.expires);
        let mut resolution = Resolution {
            next_expiry: expiries.filter(|at| *at > self.now).min(),
            contents: old.contents.clone(),
            parts: old.parts.clone(),
            ..Resolution::default()
        };
        let live = definition.entries.iter().filter(|entry| is_live(entry.expires));
        let mut parts = Parts {
            entries: live.map(|entry| entry.prefix).collect(),
            except: definition.except.clone(),
            selection: Selection::from(definition),
            ..Parts::default()
        };
        let gathered = self.gather(name, definition, &mut parts, &mut resolution);
        parts.next_download_expiry =
            parts.downloads.iter().filter_map(|list| list.timetable.next_expiry(self.now)).min();
        resolution.next_expiry = resolution.next_expiry.into_iter().chain(parts.next_download_expiry).min();
        match gathered.and_then(|()| compute_contents(&old, parts, self.now)) {
            Ok((contents, parts)) => {
                resolution.contents = Some(contents);
                resolution.parts = Some(parts);
            }
            Err(unresolved) => resolution.unresolved = Some(unresolved),
        }
        resolution
    }

    /// Adds the set's lists and inner sets to `parts`, and their faults and warnings to `resolution`.
    fn gather(
        &self,
        name: &str,
        definition: &SetDefinition,
        parts: &mut Parts,
        resolution: &mut Resolution,
    ) -> Result<(), Unresolved> {
        if self.has_cycle
            && let Some(cycle) = self.cycle(name)
        {
            return Err(Unresolved::Cycle(cycle));
        }
        // All selected codes start as absent, and each list removes those that it has.
        let mut absent = AddressList::default().absent_codes(&parts.selection);
        for wanted in definition.list_keys() {
            let list = self.last_valid_list(definition, &wanted, resolution)?;
            if wanted.host().is_some() {
                parts.entries.extend(list.addresses.iter());
                resolution
                    .warnings
                    .extend(list.warnings.iter().map(|warning| format!("{wanted}: {warning}")));
                continue;
            }

            // A feed is filtered when it is downloaded, so that its guards see only the selected addresses.
            let absent_from_list = if wanted.feed().is_some() {
                list.absent.clone()
            } else {
                let mismatch = |error: ListError| Unresolved::UnreadList {
                    list: wanted.to_string(),
                    why: error.to_string(),
                };
                list.check_selection(&parts.selection).map_err(mismatch)?;
                parts.databases.extend(list.databases.iter().cloned());
                list.absent_codes(&parts.selection)
            };
            absent.retain(|code| absent_from_list.contains(code));

            for warning in &list.warnings {
                // `EVERY_ROW` is dropped if the user has asked for every row, or if `selection_warnings` reports an empty selection.
                if warning != EVERY_ROW || definition.unselected == Unselected::Omitted {
                    resolution.warnings.push(format!("{wanted}: {warning}"));
                }
            }
            if wanted.feed().is_some() {
                parts.downloads.push(list);
            } else {
                parts.lists.push(list);
            }
        }
        resolution.warnings.extend(selection_warnings(definition, &absent));

        let contents =
            |names: &[String]| names.iter().map(|name| self.contents(name)).collect::<Result<_, _>>();
        parts.sets = contents(&definition.sets)?;
        parts.except_sets = contents(&definition.except_sets)?;
        Ok(())
    }

    /// Adds a fault to `resolution` if the list's newest version is broken.
    fn last_valid_list(
        &self,
        definition: &SetDefinition,
        wanted: &ListRef,
        resolution: &mut Resolution,
    ) -> Result<Arc<AddressList>, Unresolved> {
        let state = (self.list)(definition, wanted).unwrap_or_default();
        let Some(list) = state.good else {
            let why = state.fault.unwrap_or_else(|| "has not been read yet".to_owned());
            return Err(Unresolved::UnreadList { list: wanted.to_string(), why });
        };
        if let Some(fault) = state.fault {
            resolution.faults.push(format!("{wanted}: {fault}"));
            let is_written_by_user = wanted.feed().is_none() && wanted.host().is_none();
            if is_written_by_user {
                resolution.ignores_an_edit = true;
            }
        }
        Ok(list)
    }

    fn contents(&self, name: &str) -> Result<Arc<Contents>, Unresolved> {
        if !self.definitions.contains_key(name) {
            let near = nearest(name, self.definitions.keys().copied()).map(str::to_owned);
            return Err(Unresolved::UnknownSet(name.to_owned(), near));
        }
        let known = self.done.get(name).or_else(|| self.before.get(name));
        known
            .and_then(|known| known.contents.clone())
            .ok_or_else(|| Unresolved::WithoutContents(name.to_owned()))
    }

    /// Returns a path of references that leads from the set back to itself.
    fn cycle(&self, name: &str) -> Option<Vec<String>> {
        let mut referrers = BTreeMap::<&str, &str>::new();
        let mut pending = vec![name];
        while let Some(outer) = pending.pop() {
            let Some(definition) = self.definitions.get(outer) else { continue };
            for inner in definition.named_sets() {
                if inner == name {
                    let way_back = std::iter::successors(Some(outer), |set| referrers.get(set).copied());
                    let mut path = Vec::from_iter([name].into_iter().chain(way_back).map(str::to_owned));
                    path.reverse();
                    return Some(path);
                }
                if let Entry::Vacant(unseen) = referrers.entry(inner) {
                    unseen.insert(outer);
                    pending.push(inner);
                }
            }
        }
        None
    }
}

/// Warns of the selected codes that are `absent` from all lists.
fn selection_warnings(definition: &SetDefinition, absent: &[String]) -> Vec<String> {
    let mut warnings = Vec::new();
    if !absent.is_empty() {
        let fix = if definition.lists.is_empty() {
            "Sluice has no data of its own, so add a database to files, configMaps or feeds"
        } else {
            "correct spec.countries or spec.asns, or add a database that has them"
        };
        warnings.push(format!("{}: {fix}", describe_absent(absent)));
    }
    warnings
}

/// Computes the contents from the parts. Equal contents keep their `Arc`, so that callers can skip their own work.
fn compute_contents(old: &Resolution, parts: Parts, now: i64) -> Result<(Arc<Contents>, Parts), Unresolved> {
    if let (Some(contents), Some(before)) = (&old.contents, &old.parts)
        && before.is_same(&parts)
    {
        return Ok((contents.clone(), parts));
    }
    let Combined { addresses, entries, without_feeds } = parts.combine(now)?;
    if addresses.len() > MAX_PREFIXES {
        return Err(Unresolved::TooLarge { prefixes: addresses.len() });
    }
    let is_unchanged = |before: &Contents| {
        *before.addresses == addresses && before.entries == entries && before.without_feeds == without_feeds
    };
    let contents = match &old.contents {
        Some(before) if is_unchanged(before) => return Ok((before.clone(), parts)),
        Some(before) => Contents::after(before, addresses, entries),
        None => Contents::new(addresses, entries),
    };
    Ok((Arc::new(contents.with_written(without_feeds)), parts))
}
