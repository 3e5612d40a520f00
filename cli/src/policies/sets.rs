//! Loads address sets from files and, with `--fetch`, from their feeds.

use std::collections::BTreeMap;

use ipnet::IpNet;
use sluice_address_set::AddressSet;
use sluice_crds::printable;
use sluice_feed::{FeedState, Fetcher, Targets, fetch_once};
use sluice_lint::Warning;
use sluice_plan::Fleet;
use sluice_policy::{Feed, ListRef, SetDefinition};
use sluice_problem::Reason;
use sluice_sets::{AddressList, FeedExceptions, ListState, Resolution, resolve};

use super::Policies;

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

    /// Adds the contents and the warnings of the sets to `policies`, and their errors to `problems`.
    ///
    /// # Errors
    /// The runtime for downloads cannot start.
    pub fn load(
        &self,
        fetch: bool,
        policies: &mut Policies,
        problems: &mut Vec<String>,
    ) -> anyhow::Result<()> {
        let fetched = if fetch { self.fetch(&policies.fleet)? } else { BTreeMap::new() };
        let is_unfetched = |list: &ListRef| !fetch && matches!(list, ListRef::Feed(_) | ListRef::Host(_));
        let empty = list_of(&[]);
        let full = list_of(&[IpNet::V4(Default::default()), IpNet::V6(Default::default())]);
        // An unfetched list counts as empty. In the set that `filled` names, it counts as having every address instead.
        let list_state = |set: &SetDefinition, wanted: &ListRef, filled: Option<&str>| match wanted {
            _ if is_unfetched(wanted) && filled == Some(set.object.name.as_str()) => Some(full.clone()),
            _ if is_unfetched(wanted) => Some(empty.clone()),
            ListRef::Feed(feed) => fetched.get(feed).cloned(),
            ListRef::Host(name) => Some(super::hosts::resolve(name).list()),
            other => self.lists.get(&(set.object.name.clone(), other.clone())).cloned(),
        };
        let definitions =
            self.definitions.iter().map(|(name, definition)| (name.as_str(), definition)).collect();
        let now_ms = jiff::Timestamp::now().as_millisecond();
        let resolutions =
            resolve(&definitions, &|set, wanted| list_state(set, wanted, None), &BTreeMap::new(), now_ms);

        for (name, set) in &self.definitions {
            if !set.lists.iter().any(is_unfetched) {
                continue;
            }
            for list in set.lists.iter().filter(|list| is_unfetched(list)) {
                let note = format!("XdpAddressSet/{name}: {list} counts as empty: pass --fetch to read it");
                eprintln!("note: {}", printable(&note));
            }
            // The other extreme lets `test` find the verdicts that depend on this set's unfetched lists.
            let if_filled = resolve(
                &definitions,
                &|set, wanted| list_state(set, wanted, Some(name.as_str())),
                &resolutions,
                now_ms,
            );
            for (name, resolution) in if_filled {
                if let Some(contents) = resolution.contents {
                    policies.possible_sets.push((name, contents.addresses.clone()));
                }
            }
        }

        add_feed_exceptions(&resolutions, policies);
        for (name, resolution) in resolutions {
            record(name, resolution, policies, problems);
        }
        Ok(())
    }

    fn fetch(&self, fleet: &Fleet) -> anyhow::Result<BTreeMap<Feed, ListState>> {
        let targets = Targets::new(fleet, Default::default());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let fetcher = Fetcher::default();
        let lists = self.definitions.values().flat_map(|definition| &definition.lists);
        let feeds = lists.filter_map(ListRef::feed);
        let mut fetched = BTreeMap::new();
        for feed in feeds {
            let previous = FeedState::default();
            let now_ms = jiff::Timestamp::now().as_millisecond();
            let current = runtime.block_on(fetch_once(&fetcher, feed, &previous, &targets, now_ms));
            fetched.insert(feed.clone(), current.state);
        }
        Ok(fetched)
    }
}

/// Keeps feeds from blocking the own networks, as the operator does. The files have only those of the fleet configuration.
fn add_feed_exceptions(resolutions: &BTreeMap<String, Resolution>, policies: &mut Policies) {
    let own: AddressSet = policies.fleet.cluster_prefixes().chain(policies.fleet.admin_prefixes()).collect();
    let contents = resolutions.iter().filter_map(|(name, set)| Some((name.clone(), set.contents.clone()?)));
    let exceptions = FeedExceptions::new(&own, &contents.collect());
    for filter in &mut policies.filters {
        *filter = exceptions.apply(filter).into_owned();
    }
}

fn list_of(prefixes: &[IpNet]) -> ListState {
    let list = AddressList { addresses: prefixes.iter().copied().collect(), ..AddressList::default() };
    ListState { good: Some(list.into()), ..ListState::default() }
}

/// Adds the contents and the warnings of one set to `policies`, and its errors to `problems`.
fn record(name: String, resolution: Resolution, policies: &mut Policies, problems: &mut Vec<String>) {
    let faults = resolution.unresolved.iter().map(ToString::to_string).chain(resolution.faults);
    for fault in faults {
        // Reading a directory has already reported the errors in its files.
        if !problems.iter().any(|problem| problem.ends_with(&fault)) {
            problems.push(format!("XdpAddressSet/{name}: {fault}"));
        }
    }
    for message in resolution.warnings {
        let warning = Warning { rule: None, reason: Reason::ListPartlyRead, message };
        policies.warnings.push((name.clone(), warning));
    }
    if let Some(contents) = resolution.contents {
        policies.sets.insert(name, (*contents.addresses).clone());
    }
}
