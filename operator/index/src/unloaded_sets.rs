//! Lets a new filter close ports before its address sets have loaded. Such sets match no address until they load.

use std::collections::{BTreeMap, BTreeSet};

use sluice_policy::{Action, Filter, Rule};

use crate::entry::{IndexEntry, Policy};
use crate::sets::{Sets, in_use};
use crate::state::IndexState;

/// Records the sets that nodes must treat as empty.
pub(crate) fn update(state: &mut IndexState, sets: &Sets) {
    let known = sets.known(&state.entries);
    let mut names = std::mem::take(&mut state.unloaded_sets);
    // `known` maps each existing set to whether it has contents.
    let lacks_contents = |name: &String| known.get(name.as_str()) == Some(&false);
    for entry in state.entries.values().filter(|entry| !entry.deleted && entry.active_filter().is_none()) {
        if let Some(Policy::Filter(filter)) = &entry.last_valid
            && filter.sets().any(lacks_contents)
            && drops_without_contents(filter, &known)
        {
            names.extend(set_names(filter).cloned());
        }
    }
    if !names.is_empty() {
        let used = in_use(&state.entries);
        names.retain(|name| used.contains(name) && sets.contents().all(|(loaded, _)| loaded != name));
    }
    state.unloaded_sets = names;
}

/// Whether `filter` may become active although some of its sets lack contents. An edit that adds such a set waits for it,
/// because the active version protects the node meanwhile.
pub(crate) fn may_start(
    entry: &IndexEntry,
    filter: &Filter,
    known: &BTreeMap<&str, bool>,
    unloaded: &BTreeSet<String>,
) -> bool {
    let is_inherited =
        |name: &String| entry.active_filter().is_none_or(|active| set_names(active).any(|old| old == name));
    let has_contents = |name: &String| known.get(name.as_str()) == Some(&true);
    let is_usable = |name: &String| has_contents(name) || (unloaded.contains(name) && is_inherited(name));
    drops_without_contents(filter, known) && set_names(filter).all(is_usable)
}

/// Whether all sets of the filter exist, and it drops packets even if those without contents are empty.
fn drops_without_contents(filter: &Filter, known: &BTreeMap<&str, bool>) -> bool {
    let is_loaded = |name: &String| known.get(name.as_str()) == Some(&true);
    // A side of a rule can match only if it names no set, has its own prefixes, or has a loaded set.
    let drops = |rule: &Rule| {
        let mut sides = [&rule.matches.sources, &rule.matches.destinations].into_iter().flatten();
        matches!(rule.action, Action::Drop | Action::Reject | Action::RateLimit(_))
            && sides.all(|side| {
                side.sets.is_empty()
                    || !side.v4.is_empty()
                    || !side.v6.is_empty()
                    || side.sets.iter().any(is_loaded)
            })
    };
    set_names(filter).all(|name| known.contains_key(name.as_str()))
        && (filter.default_action.drops() || filter.rules.iter().any(drops))
}

fn set_names(filter: &Filter) -> impl Iterator<Item = &String> {
    filter.spec_rules().iter().flat_map(|rule| rule.matches.sets())
}
