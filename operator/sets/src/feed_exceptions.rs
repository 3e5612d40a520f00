//! Keeps feeds from blocking the fleet's own networks.
//!
//! The exceptions go into the rules that drop by a feed. The set stays whole, because other rules may pass by it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use ipnet::IpNet;
use sluice_address_set::AddressSet;
use sluice_policy::{Action, Filter, Hook, PrefixSet};

use crate::Contents;

/// The own networks that feeds list. It is empty for most feeds, and then changes no filter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeedExceptions {
    /// By set name, the own networks that the set overlaps only because of a feed.
    listed: BTreeMap<String, AddressSet>,
    /// By set name, the parts of all those networks that users have written into the set.
    written: BTreeMap<String, AddressSet>,
}

impl FeedExceptions {
    /// `own` has the networks that no feed may block.
    pub fn new(own: &AddressSet, sets: &BTreeMap<String, Arc<Contents>>) -> FeedExceptions {
        let mut listed = BTreeMap::new();
        for (name, contents) in sets {
            let Some(written) = &contents.without_feeds else { continue };
            // Whole networks are excepted, so that a feed's changes within one do not change the plans.
            let is_listed = |network: &IpNet| contents.addresses.overlap(*network).is_some();
            let networks: AddressSet = own.without(written).iter().filter(is_listed).collect();
            if !networks.is_empty() {
                listed.insert(name.clone(), networks);
            }
        }

        let all: AddressSet = listed.values().flat_map(AddressSet::iter).collect();
        let mut written = BTreeMap::new();
        for (name, contents) in sets {
            let unwritten = all.without(contents.written());
            if unwritten != all {
                written.insert(name.clone(), all.without(&unwritten));
            }
        }
        FeedExceptions { listed, written }
    }

    /// Returns the own networks that the set's feeds list, if there are any.
    pub fn of_set(&self, name: &str) -> Option<&AddressSet> {
        self.listed.get(name)
    }

    /// Returns the filter as nodes enforce it.
    pub fn apply<'a>(&self, filter: &'a Filter) -> Cow<'a, Filter> {
        let mut enforced = Cow::Borrowed(filter);
        for (position, rule) in filter.rules.iter().enumerate().filter(|(_, rule)| can_block(rule.action)) {
            // Only the other end of a packet counts. A list of the own servers may well be the destination of a Drop rule.
            let is_outgoing = filter.hook == Hook::TcEgress;
            let remote = if is_outgoing { &rule.matches.destinations } else { &rule.matches.sources };
            let Some(remote) = remote.as_ref().and_then(|remote| self.with_exceptions(remote)) else {
                continue;
            };

            let matches = &mut enforced.to_mut().rules[position].matches;
            if is_outgoing {
                matches.destinations = Some(remote);
            } else {
                matches.sources = Some(remote);
            }
        }
        enforced
    }

    /// Like [`FeedExceptions::apply`], for a shared filter.
    pub fn apply_to_shared(&self, filter: &Arc<Filter>) -> Arc<Filter> {
        match self.apply(filter) {
            Cow::Borrowed(_) => filter.clone(),
            Cow::Owned(enforced) => Arc::new(enforced),
        }
    }

    /// Returns `None` if these addresses of a rule need no exception.
    fn with_exceptions(&self, remote: &PrefixSet) -> Option<PrefixSet> {
        let listed: AddressSet =
            remote.sets.iter().filter_map(|name| self.listed.get(name)).flat_map(AddressSet::iter).collect();
        if listed.is_empty() {
            return None;
        }

        let in_rule = AddressSet::of_families(remote.v4.clone(), remote.v6.clone());
        let in_sets = remote.sets.iter().filter_map(|name| self.written.get(name)).flat_map(AddressSet::iter);
        let written: AddressSet = in_rule.iter().chain(in_sets).collect();
        let excepted = AddressSet::of_families(remote.except_v4.clone(), remote.except_v6.clone());
        let exceptions = listed.without(&written).without(&excepted);
        if exceptions.is_empty() {
            return None;
        }

        let mut remote = remote.clone();
        for prefix in exceptions.iter() {
            remote.push_exception(prefix);
        }
        Some(remote)
    }
}

/// Whether the action can keep a packet from its destination.
fn can_block(action: Action) -> bool {
    !matches!(action, Action::Pass | Action::Next | Action::Count | Action::Mark(_) | Action::Shape(_))
}
