//! The rules and sets of the committed plans, in the form that the admin API needs to look up an address.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use sluice_address_set::AddressSet;
use sluice_crds::Kind;
use sluice_index::{Desired, Index, Policy, Snapshot};
use sluice_plan::Fleet;
use sluice_policy::{AttachMode, Filter, Hook, ListRef, SetDefinition};
use sluice_sets::{AddressList, Contents};

/// Shares all large parts with the index.
#[derive(Debug, Default)]
pub struct AddressFacts {
    /// The time of the plans, in Unix milliseconds.
    pub now: i64,
    pub fleet: Fleet,
    /// In the order of evaluation.
    pub filters: Vec<Arc<Filter>>,
    pub contents: BTreeMap<String, Arc<Contents>>,
    pub definitions: BTreeMap<String, SetDefinition>,
    pub lists: BTreeMap<ListRef, Arc<AddressList>>,
    /// Has the comments of the sets' entries.
    pub desired: Arc<Desired>,
    /// The nodes, the pod ranges and the control endpoints.
    pub cluster: AddressSet,
}

impl AddressFacts {
    pub fn of(index: &Index, snapshot: &Snapshot) -> AddressFacts {
        let mut filters = snapshot.filters.clone();
        filters.retain(|filter| filter.object.kind != Kind::XdpProtection.name());
        filters.sort_by_cached_key(|filter| {
            let hook =
                [Hook::Xdp, Hook::TcIngress, Hook::TcEgress].iter().position(|hook| *hook == filter.hook);
            (hook, filter.attach != AttachMode::Offload, Reverse(filter.priority), filter.object.name.clone())
        });
        let definitions = index.state().entries.iter().filter_map(|(key, entry)| match &entry.last_valid {
            Some(Policy::Set(definition)) => Some((key.name.clone(), definition.clone())),
            _ => None,
        });
        let feeds = index.feed_states().iter().map(|(feed, state)| (ListRef::Feed(feed.clone()), state));
        let lists = index.desired().lists.iter().map(|(list, state)| (list.clone(), state)).chain(feeds);
        AddressFacts {
            now: snapshot.now,
            fleet: snapshot.fleet.clone(),
            filters,
            contents: snapshot.sets.clone(),
            definitions: definitions.collect(),
            lists: lists.filter_map(|(list, state)| Some((list, state.good.clone()?))).collect(),
            desired: index.desired().clone(),
            cluster: index.cluster_addresses(),
        }
    }
}
