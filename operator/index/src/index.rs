//! The `Index` type, which tracks objects, nodes and address sets as the desired state and the fleet change.

mod deletions;
mod discovery;
mod hosts;
mod inherited;
mod protections;
mod renames;
mod rollouts;
mod snapshot;
mod stand_ins;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use sluice_address_set::AddressSet;
use sluice_policy::{Balancer, Feed, Filter};
use sluice_sets::Resolution;

use crate::cluster_addresses;
use crate::desired::{Desired, NodeObject, Object, ObjectKey, SourceError};
use crate::entry::{Age, IndexEntry};
use crate::failsafe_ports::choose_failsafe_ports;
use crate::node::{KnownNode, Node};
use crate::resolved_service::{ResolvedServices, resolve_services};
use crate::service::ServiceFacts;
use crate::sets::{self, Feeds, Sets};
use crate::state::IndexState;
use crate::unloaded_sets;
use crate::upstream::UpstreamRequest;
use deletions::{Burst, Restoration};
use stand_ins::StandIns;

#[derive(Debug, Default)]
pub struct Index {
    desired: Arc<Desired>,
    /// Derived from `desired`.
    services: ResolvedServices,
    state: IndexState,
    sets: Sets,
    /// The filters of mitigations, the oldest first. They have no source object and are not part of the stored index.
    mitigations: Vec<Arc<Filter>>,
    /// The announcements of mitigations.
    escalations: Vec<UpstreamRequest>,
    /// By uid, the only node that gets a mitigation.
    confined_mitigations: BTreeMap<String, Option<String>>,
    /// By protection uid.
    standby_decisions: BTreeMap<String, sluice_policy::StandbyDecisions>,
    /// A user has paused automatic dropping.
    is_paused: bool,
    /// By balancer uid, the backends that the committed rings and drains hold.
    held_backends: BTreeMap<String, BTreeSet<IpAddr>>,
    /// By node, the uids of the load balancers that it keeps for a moment after it is deselected.
    handovers: BTreeMap<String, BTreeSet<String>>,
    /// Some nodes keep objects from a lost store, which may need the built-in sets.
    has_kept_objects: bool,
    burst: Burst,
    restoration: Restoration,
    stand_ins: StandIns,
}

impl Index {
    pub fn restore(state: IndexState) -> Index {
        Index { state, ..Index::default() }
    }

    /// Restores the committed contents of the address sets.
    #[must_use]
    pub fn with_contents(self, mut contents: BTreeMap<String, AddressSet>) -> Index {
        // A set that has never loaded was committed as an empty placeholder, which must not count as its contents.
        contents.retain(|name, addresses| !(addresses.is_empty() && self.state.unloaded_sets.contains(name)));
        Index { sets: Sets::restore(contents, &self.state.entries), ..self }
    }

    pub fn state(&self) -> &IndexState {
        &self.state
    }

    pub fn desired(&self) -> &Arc<Desired> {
        &self.desired
    }

    /// Returns the object as the source has it.
    pub fn object(&self, key: &ObjectKey) -> Option<&Object> {
        self.desired.objects.get(key).map(Arc::as_ref)
    }

    /// Returns the labels against which selectors are matched, even if the node has never had an agent.
    pub fn labels(&self, node: &str) -> Option<&BTreeMap<String, String>> {
        match &self.desired.nodes {
            Some(nodes) => nodes.get(node).map(|node| &node.labels),
            None => self.state.nodes.get(node).map(|node| &node.labels),
        }
    }

    /// Returns the cluster's nodes from which no agent has ever connected, except those known not to run one.
    pub fn without_agent(&self) -> impl Iterator<Item = (&String, &NodeObject)> {
        let nodes = self.desired.nodes.iter().flatten().filter(|(_, node)| node.runs_agent != Some(false));
        nodes.filter(|(name, _)| !self.state.nodes.contains_key(*name))
    }

    /// Returns the nodes of [`Index::without_agent`] that are known to need an agent.
    pub fn missing_agents(&self) -> impl Iterator<Item = (&String, &NodeObject)> {
        self.without_agent().filter(|(_, node)| node.runs_agent == Some(true))
    }

    /// Returns the creation time of a node that should run an agent, in Unix milliseconds.
    pub fn due_since(&self, name: &str) -> Option<i64> {
        let node = self.desired.nodes.as_ref()?.get(name)?;
        (node.runs_agent == Some(true)).then_some(node.since)
    }

    pub fn problems(&self) -> &[SourceError] {
        &self.desired.problems
    }

    /// Whether a partial source has other nodes or labels than the committed state. They may be older, and planning from them
    /// could remove filters from nodes.
    pub fn is_stale(&self, desired: &Desired) -> bool {
        if !desired.partial {
            return false;
        }
        match (self.state.labels, desired.labels_hash()) {
            (Some(committed), Some(in_source)) => committed != in_source,
            _ => false,
        }
    }

    /// Applies a new desired state. Returns false if it affects neither the plans nor any status.
    pub fn update(&mut self, desired: Arc<Desired>) -> bool {
        let before = self.state.clone();
        self.admit_changed_objects(&desired);
        let previous_services = std::mem::replace(&mut self.services, resolve_services(&desired));
        self.apply_deletions(&desired);

        let sets_changed = self.sets.update(&self.state.entries, &self.state.hosts, &desired.lists);
        self.follow_sets();

        if let Some(fleet) = &desired.fleet {
            self.state.fleet = discovery::complete(fleet, &desired, &before.fleet);
        }
        choose_failsafe_ports(&mut self.state, &desired);
        self.forget_unused_hosts();

        self.state.update_pools(&desired);
        self.update_taken_addresses(&desired);
        self.update_service_facts();

        let nodes_changed = self.desired.nodes != desired.nodes;
        if nodes_changed {
            self.state.labels = desired.labels_hash();
        }

        let changed = sets_changed
            || previous_services != self.services
            || before != self.state
            || nodes_changed
            || self.desired.pools_version() != desired.pools_version()
            || self.desired.cni != desired.cni
            || self.desired.problems != desired.problems;
        self.desired = desired;
        changed
    }

    /// Validates the objects that are new or differ from the previous desired state.
    fn admit_changed_objects(&mut self, desired: &Desired) {
        let update_number =
            1 + self.state.entries.values().map(|entry| entry.first_seen).max().unwrap_or_default();
        for (key, object) in &desired.objects {
            let is_unchanged =
                self.desired.objects.get(key).is_some_and(|old| Arc::ptr_eq(old, object) || old == object);
            if is_unchanged {
                continue;
            }

            let previous = self.state.entries.remove(key);
            let deleted_generation = self.state.take_deleted(key);
            let previous_uid_and_age = previous.as_ref().map(|entry| (entry.uid.clone(), entry.age()));
            let entry = IndexEntry::admit(previous, deleted_generation, key, object, desired.platform());

            // An object that returns from a held deletion keeps its age, or it would lose the conflicts that it had won.
            let is_restored = self.state.held_deletions.contains(key);
            let age = match previous_uid_and_age {
                Some((uid, age)) if is_restored || uid == entry.uid => age,
                _ => Age::default(),
            };
            self.state.entries.insert(key.clone(), entry.with_age(age).first_seen_in(update_number));
        }
    }

    /// Stores the addresses of Services and pods that no VIP may use.
    fn update_taken_addresses(&mut self, desired: &Desired) {
        if let Some(services) = &desired.services {
            // Only addresses in a pool can conflict with a VIP. There may be thousands of others, and they change often.
            let pools = self.state.address_pools();
            let is_in_pool = |address: &IpAddr| pools.iter().any(|pool| pool.holds(*address));
            let in_pools = services.iter().filter(|(address, _)| is_in_pool(address));
            self.state.services = in_pools.map(|(address, owner)| (*address, owner.clone())).collect();
        }
        if let Some(pods) = &desired.pods {
            self.state.pods.clone_from(pods);
        }
    }

    /// Stores the facts that differ from the defaults. The stored ones stay while no Service has been read.
    fn update_service_facts(&mut self) {
        if self.services.is_empty() {
            return;
        }
        self.state.service_facts.clear();
        for (key, service) in &self.services {
            if let Some(service) = service
                && service.facts != ServiceFacts::default()
            {
                self.state.service_facts.insert(key.to_string(), service.facts.clone());
            }
        }
    }

    fn apply_deletions(&mut self, desired: &Desired) {
        if desired.shows_deletions() {
            let mut desired = self.with_renamed_balancers(desired, &self.services);
            self.keep_stand_ins(&mut desired);
            self.follow_renames(&desired);
            self.remove_absent(&desired);
        }
    }

    /// Stores the results of the feeds. Returns true if any set changed.
    pub fn set_feeds(&mut self, feeds: Arc<Feeds>) -> bool {
        if self.sets.feeds == feeds {
            return false;
        }
        self.sets.feeds = feeds;
        self.resolve_sets()
    }

    /// Sets the time against which filters and set entries expire, in Unix milliseconds. Returns true if anything expired.
    pub fn set_time(&mut self, now: i64) -> bool {
        let is_due = |expiry: Option<i64>| expiry.is_some_and(|expiry| expiry <= now);
        let set_entry_expired = is_due(self.sets.next_expiry());
        let filter_expired = is_due(self.next_filter_expiry());
        self.sets.now = now;

        let objects_deleted = self.end_restoration_if_due(now);
        let sets_freed = self.burst.end_if_due(now);
        let sets_changed = set_entry_expired && self.resolve_sets();
        objects_deleted || sets_freed || sets_changed || filter_expired
    }

    /// Returns the next time at which a filter or a set entry expires, or a deleted object is removed.
    pub fn next_expiry(&self) -> Option<i64> {
        [
            self.sets.next_expiry(),
            self.next_filter_expiry(),
            self.burst.frees_sets_at(),
            self.restoration.ends_at,
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Returns the next expiry time of any filter version that may be active.
    fn next_filter_expiry(&self) -> Option<i64> {
        let expiries =
            self.state.entries.values().flat_map(IndexEntry::filters).filter_map(|filter| filter.expires);
        expiries.filter(|expiry| *expiry > self.sets.now).min()
    }

    /// Returns the feeds that address sets refer to.
    pub fn feeds(&self) -> BTreeSet<Feed> {
        sets::feeds(&self.state.entries)
    }

    /// Returns the known addresses of the fleet's nodes, Services, pods and API server.
    pub fn own_addresses(&self) -> BTreeSet<IpAddr> {
        let IndexState { fleet, services, pods, nodes, .. } = &self.state;
        let control = fleet.failsafe.control_endpoints.iter().map(|endpoint| &endpoint.address);
        let nodes = nodes.values().flat_map(|node| &node.addresses);
        let services = self.desired.services.iter().flat_map(BTreeMap::keys).chain(services.keys());
        control.chain(nodes).chain(services).chain(pods.keys()).copied().collect()
    }

    /// Returns the latest result of each feed.
    pub fn feed_states(&self) -> &Feeds {
        &self.sets.feeds
    }

    /// Returns the resolved state of each set, by name.
    pub fn sets(&self) -> &BTreeMap<String, Resolution> {
        &self.sets.resolved
    }

    /// Returns the rule name and set name of each reference to a deleted set.
    pub fn deleted_sets<'a>(&self, filter: &'a Filter) -> Vec<(&'a str, &'a str)> {
        sets::deleted_references(filter, &self.state.entries)
    }

    /// Resolves the address sets again. Returns true if any changed.
    fn resolve_sets(&mut self) -> bool {
        let lists = &self.desired.lists;
        let changed = self.sets.update(&self.state.entries, &self.state.hosts, lists);
        self.follow_sets();
        changed
    }

    /// Updates the state that depends on which sets have contents.
    fn follow_sets(&mut self) {
        self.activate_protections();
        unloaded_sets::update(&mut self.state, &self.sets);
    }

    /// Records a node from its agent's `Hello` or updated facts. Returns true if the record changed.
    pub fn set_node(&mut self, name: &str, node: Node) -> bool {
        let previous = self.state.nodes.insert(name.to_owned(), node.clone());
        choose_failsafe_ports(&mut self.state, &self.desired);
        previous.as_ref() != Some(&node)
    }

    /// Sets the backends that may have connections, by balancer uid. Their nodes stay backends after leaving the spec.
    pub fn set_held_backends(&mut self, held: BTreeMap<String, BTreeSet<IpAddr>>) {
        self.held_backends = held;
    }

    pub fn set_handovers(&mut self, handovers: BTreeMap<String, BTreeSet<String>>) {
        self.handovers = handovers;
    }

    pub fn set_has_kept_objects(&mut self, has_kept_objects: bool) {
        self.has_kept_objects = has_kept_objects;
    }

    /// Records the earlier versions of filters that the committed plans contain. Call it before [`Index::set_active`], so that
    /// their deleted sets stay.
    pub fn set_kept_filters<'a>(&mut self, filters: impl IntoIterator<Item = &'a Arc<Filter>>) {
        self.state.kept_filters = filters.into_iter().map(|filter| Filter::clone(filter)).collect();
    }

    pub fn remove_node(&mut self, name: &str) -> bool {
        let was_known = self.state.nodes.remove(name).is_some();
        choose_failsafe_ports(&mut self.state, &self.desired);
        was_known
    }

    /// Records the versions in the committed plans. A load balancer falls back to that version while a newer one is denied its
    /// VIPs, and a filter while a newer one's sets are missing. Also removes deleted sets that are no longer used.
    pub fn set_active<'a>(
        &mut self,
        balancers: impl IntoIterator<Item = &'a Balancer>,
        filters: impl IntoIterator<Item = &'a Filter>,
    ) {
        let balancers: BTreeMap<&str, &Balancer> =
            balancers.into_iter().map(|balancer| (balancer.object.uid.as_str(), balancer)).collect();
        let filters: BTreeMap<&str, &Filter> =
            filters.into_iter().map(|filter| (filter.object.uid.as_str(), filter)).collect();
        let used_sets = sets::in_use(&self.state.entries);
        let entry_count = self.state.entries.len();
        for entry in self.state.entries.values_mut() {
            if let Some(balancer) = balancers.get(entry.uid.as_str()) {
                entry.active_balancer = Some((*balancer).clone());
            }
            if let Some(filter) = filters.get(entry.uid.as_str())
                && entry.protection().is_none()
            {
                entry.set_active_filter(filter);
            }
        }
        self.remove_unused_sets();
        if self.state.entries.len() == entry_count && sets::in_use(&self.state.entries) == used_sets {
            self.follow_sets();
        } else {
            self.resolve_sets();
        }
    }

    /// Returns the Kubernetes cluster's node addresses and pod ranges. `None` in directory mode.
    pub fn kubernetes_addresses(&self) -> Option<(Vec<IpNet>, Vec<IpNet>)> {
        cluster_addresses::nodes_and_pods(&self.state.fleet, &self.desired)
    }

    fn nodes(&self) -> impl Iterator<Item = KnownNode<'_>> {
        self.state.nodes.iter().filter_map(|(name, node)| {
            let object = match &self.desired.nodes {
                Some(nodes) => Some(nodes.get(name)?),
                None => None,
            };
            // Without Node objects, use the labels that the agent reported.
            let labels = object.map_or(&node.labels, |object| &object.labels);
            Some(KnownNode {
                name,
                node,
                labels,
                is_cordoned: object.is_some_and(|object| object.is_cordoned),
                is_unready: object.is_some_and(|object| object.is_unready),
                lacks_pod_network: object.is_some_and(|object| object.lacks_pod_network),
                ssh_ports: self.desired.ports_without_kubernetes.as_ref().and(Some(&node.ssh_ports)),
                hands_over: self.handovers.get(name),
            })
        })
    }
}
