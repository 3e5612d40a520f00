//! The rules and sets of the committed plans, in the form that the admin API needs to look up an address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use sluice_address_set::AddressSet;
use sluice_crds::Kind;
use sluice_index::{Desired, Index, Object, ObjectKey, Policy, RejectedEdit, Running, Snapshot};
use sluice_lint::machine::{Regions, run_order};
use sluice_plan::{FailsafeEntry, Fleet};
use sluice_policy::{Filter, ListRef, Origin, Protection, SetDefinition, SetEntry};
use sluice_sets::{AddressList, Contents, Database, origin_of};

/// Shares all large parts with the index.
#[derive(Debug, Default)]
pub struct AddressFacts {
    /// The time of the plans, in Unix milliseconds.
    pub now: i64,
    pub fleet: Fleet,
    /// In the order of evaluation.
    pub filters: Vec<Arc<Filter>>,
    /// The XdpFilters of each node. A node that has rejected an edit has the version that it keeps.
    pub node_filters: BTreeMap<String, Arc<[Arc<Filter>]>>,
    /// The failsafe's ports on each node whose SSH server has other ports than 22.
    pub node_failsafe_ports: BTreeMap<String, Vec<FailsafeEntry>>,
    pub protections: Vec<Protection>,
    pub regions: Regions,
    pub contents: BTreeMap<String, Arc<Contents>>,
    pub definitions: BTreeMap<String, SetDefinition>,
    pub lists: BTreeMap<ListRef, Arc<AddressList>>,
    /// The databases of all sets, in the order of their precedence in lookups.
    pub databases: Vec<Arc<Database>>,
    /// Has the comments of rules and of the sets' entries.
    pub desired: Arc<Desired>,
    /// The nodes, the pod ranges and the control endpoints.
    pub cluster: AddressSet,
    /// Merged, so that thousands of nodes give few prefixes.
    pub pod_ranges: Vec<IpNet>,
}

impl AddressFacts {
    pub fn of(index: &Index, snapshot: &Snapshot) -> AddressFacts {
        let mut filters: Vec<_> =
            snapshot.filters.iter().map(|filter| snapshot.feed_exceptions.apply_to_shared(filter)).collect();
        filters.retain(|filter| filter.object.kind != Kind::XdpProtection.name());
        filters.sort_by(|left, right| run_order(left).cmp(&run_order(right)));

        let definitions = set_definitions(index);
        let lists = valid_lists(index);
        AddressFacts {
            databases: databases(&definitions, &lists),
            node_filters: node_filters(snapshot),
            node_failsafe_ports: node_failsafe_ports(snapshot),
            regions: Regions::of(&definitions, |name| Some(&*snapshot.sets.get(name)?.addresses)),
            protections: index.protections().cloned().collect(),
            now: snapshot.now,
            fleet: snapshot.fleet.clone(),
            filters,
            contents: snapshot.sets.clone(),
            definitions,
            lists,
            desired: index.desired().clone(),
            cluster: index.cluster_addresses(),
            pod_ranges: index.kubernetes_addresses().map_or_default(|(_, pods)| IpNet::aggregate(&pods)),
        }
    }

    /// Returns the entries of a set that have not expired, each with its comment.
    pub fn live_entries<'a>(
        &'a self,
        set: &'a SetDefinition,
    ) -> impl Iterator<Item = (&'a SetEntry, Option<&'a str>)> {
        let entries_with_comments = self.written_entries(set).unwrap_or_default();
        let live =
            set.entries.iter().enumerate().filter(|(_, entry)| entry.expires.is_none_or(|at| at > self.now));
        let comment_at = |position: usize| entries_with_comments.get(position)?.comment.as_deref();
        live.map(move |(position, entry)| (entry, comment_at(position)))
    }

    /// Returns the set's entries as the source has them. If the source's version was rejected, they are not those of the definition.
    pub fn written_entries(&self, set: &SetDefinition) -> Option<&[sluice_crds::SetEntry]> {
        let key = ObjectKey::new(Kind::XdpAddressSet, "", &set.object.name);
        match &**self.desired.objects.get(&key)? {
            Object::Set(object) if object.spec.entries.len() == set.entries.len() => {
                Some(&object.spec.entries)
            }
            _ => None,
        }
    }

    /// Returns the comment that the source has for a rule of an XdpFilter.
    pub fn rule_comment(&self, filter: &Filter, rule: &str) -> Option<&str> {
        let key = ObjectKey::new(filter.object.kind.parse().ok()?, "", &filter.object.name);
        let rules = &self.desired.objects.get(&key)?.filter_spec()?.rules;
        rules.iter().find(|written| written.name == rule)?.comment.as_deref()
    }

    pub fn origin(&self, address: IpAddr) -> Origin {
        origin_of(address, self.databases.iter().map(|database| &**database))
    }
}

fn set_definitions(index: &Index) -> BTreeMap<String, SetDefinition> {
    let definitions = index.state().entries.iter().filter_map(|(key, entry)| match &entry.last_valid {
        Some(Policy::Set(definition)) => Some((key.name.clone(), definition.clone())),
        _ => None,
    });
    definitions.collect()
}

/// Returns the last valid contents of the source's lists, of the feeds and of the host names.
fn valid_lists(index: &Index) -> BTreeMap<ListRef, Arc<AddressList>> {
    let mut lists = BTreeMap::new();
    for (list, state) in &index.desired().lists {
        if let Some(contents) = &state.good {
            lists.insert(list.clone(), contents.clone());
        }
    }
    for (feed, state) in index.feed_states().iter() {
        if let Some(contents) = &state.good {
            lists.insert(ListRef::Feed(feed.clone()), contents.clone());
        }
    }
    for (name, state) in &index.state().hosts {
        if let Some(contents) = state.list().good {
            lists.insert(ListRef::Host(name.clone()), contents);
        }
    }
    lists
}

fn node_filters(snapshot: &Snapshot) -> BTreeMap<String, Arc<[Arc<Filter>]>> {
    let mut by_node = BTreeMap::new();
    for class in snapshot.classes.values() {
        let user_filters = class.filters.iter().filter(|filter| filter.object.kind == Kind::XdpFilter.name());
        let filters: Arc<[_]> =
            user_filters.map(|filter| snapshot.feed_exceptions.apply_to_shared(filter)).collect();
        by_node.extend(class.nodes.iter().map(|node| (node.clone(), filters.clone())));
    }
    for (node, edits) in &snapshot.rejected_edits {
        let Some(filters) = by_node.get_mut(node) else { continue };
        let running = |filter: &Arc<Filter>| match edits.iter().find(|edit| edit.rejected == filter.object) {
            Some(RejectedEdit { running: Running::Filter(kept), .. }) => {
                snapshot.feed_exceptions.apply_to_shared(kept)
            }
            _ => filter.clone(),
        };
        *filters = filters.iter().map(running).collect();
    }
    by_node
}

fn node_failsafe_ports(snapshot: &Snapshot) -> BTreeMap<String, Vec<FailsafeEntry>> {
    let mut by_node = BTreeMap::new();
    for class in snapshot.classes.values().filter(|class| !class.ssh_ports.is_empty()) {
        let ports = snapshot.failsafe_of(class).ports;
        by_node.extend(class.nodes.iter().map(|node| (node.clone(), ports.clone())));
    }
    by_node
}

/// Returns each database of the sets once. Those of sets that exist only for lookups come first.
fn databases(
    definitions: &BTreeMap<String, SetDefinition>,
    lists: &BTreeMap<ListRef, Arc<AddressList>>,
) -> Vec<Arc<Database>> {
    let mut sets: Vec<&SetDefinition> = definitions.values().collect();
    sets.sort_by_key(|set| !set.lookup_only);
    let mut distinct: Vec<Arc<Database>> = Vec::new();
    for list in sets.into_iter().flat_map(SetDefinition::list_keys).filter_map(|key| lists.get(&key)) {
        for database in &list.databases {
            if !distinct.iter().any(|known| Arc::ptr_eq(known, database)) {
                distinct.push(database.clone());
            }
        }
    }
    distinct
}
