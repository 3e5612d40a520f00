//! Loads address sets from files and, with `--fetch`, from their feeds.

use std::collections::BTreeMap;

use sluice_address_set::AddressSet;
use sluice_feed::{FeedState, Fetcher, Targets, fetch_once};
use sluice_lint::{Reason, Warning};
use sluice_plan::Fleet;
use sluice_policy::{Feed, ListRef, SetDefinition};
use sluice_sets::{ListState, resolve};

/// Sets of one or more files.
#[derive(Default)]
pub struct SetFiles {
    pub definitions: BTreeMap<String, SetDefinition>,
    /// Keyed by set too, because several folders may have a file with the same name.
    lists: BTreeMap<(String, ListRef), ListState>,
}

impl SetFiles {
    pub fn add(&mut self, definition: SetDefinition, lists: &BTreeMap<ListRef, ListState>) {
        let name = definition.object.name.clone();
        for list in definition.list_keys() {
            if let Some(state) = lists.get(&list) {
                self.lists.insert((name.clone(), list), state.clone());
            }
        }
        self.definitions.insert(name, definition);
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.definitions.keys().map(String::as_str)
    }

    /// Returns the contents of each set. Adds their errors to `problems`, and their warnings to `warnings`.
    ///
    /// # Errors
    /// The runtime for downloads cannot start.
    pub fn contents(
        &self,
        fetch: bool,
        fleet: &Fleet,
        problems: &mut Vec<String>,
        warnings: &mut Vec<(String, Warning)>,
    ) -> anyhow::Result<BTreeMap<String, AddressSet>> {
        let fetched = if fetch { self.fetch(fleet)? } else { BTreeMap::new() };
        let unfetched = |fault: &str| ListState { fault: Some(fault.to_owned()), ..ListState::default() };
        let list = |definition: &SetDefinition, wanted: &ListRef| match wanted {
            ListRef::Feed(feed) => Some(
                fetched
                    .get(feed)
                    .cloned()
                    .unwrap_or_else(|| unfetched("is a feed: pass --fetch to download it")),
            ),
            ListRef::Host(name) if fetch => Some(super::hosts::resolve(name).list()),
            ListRef::Host(_) => Some(unfetched("pass --fetch to resolve it")),
            other => self.lists.get(&(definition.object.name.clone(), other.clone())).cloned(),
        };
        let definitions = self.definitions.iter().map(|(name, found)| (name.as_str(), found)).collect();
        let now = jiff::Timestamp::now().as_millisecond();
        let mut sets = BTreeMap::new();
        for (name, resolution) in resolve(&definitions, &list, &BTreeMap::new(), now) {
            let faults = resolution.unresolved.iter().map(ToString::to_string).chain(resolution.faults);
            for fault in faults {
                // Reading a directory has already reported the errors in its files.
                if !problems.iter().any(|known| known.ends_with(&fault)) {
                    problems.push(format!("XdpAddressSet/{name}: {fault}"));
                }
            }
            let warning =
                |message| (name.clone(), Warning { rule: None, reason: Reason::ListPartlyRead, message });
            warnings.extend(resolution.warnings.into_iter().map(warning));
            if let Some(contents) = resolution.contents {
                sets.insert(name, (*contents.addresses).clone());
            }
        }
        Ok(sets)
    }

    fn fetch(&self, fleet: &Fleet) -> anyhow::Result<BTreeMap<Feed, ListState>> {
        let targets = Targets::new(fleet, Default::default());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let fetcher = Fetcher::default();
        let lists = self.definitions.values().flat_map(|definition| &definition.lists);
        let feeds = lists.filter_map(ListRef::feed);
        let fetch = |feed: &Feed| {
            let known = FeedState::default();
            let now = jiff::Timestamp::now().as_millisecond();
            (feed.clone(), runtime.block_on(fetch_once(&fetcher, feed, &known, &targets, now)).state)
        };
        Ok(feeds.map(fetch).collect())
    }
}
