//! Collects the status input of each object from the index and the fleet plan.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sluice_balance::leader::PodLosses;
use sluice_compile::{balancer_hash, filter_hash};
use sluice_crds::{Kind, RouteKind};
use sluice_flood::mitigation::Mitigation;
use sluice_index::{Index, IndexEntry, ObjectKey, Policy, Snapshot};
use sluice_plan::Epoch;
use sluice_policy::{Balancer, Filter, ListRef, Upstream};
use sluice_problem::{Problem, Reason};
use sluice_sets::Unresolved;
use sluice_status::{
    Announcers, BalancerInfo, Detail, FeedInfo, FilterInfo, NodeRegistry, ProtectionInfo, SetInfo, SetSize,
    StatusInput,
};

use super::backend_health::HealthVotes;
use super::balancer_info::{balancer_info, exclusion};
use super::counter_names::{self, CounterName};
use super::expected::ExpectedState;
use super::pool_info::pool_info;
use super::service_reports::ServiceReports;
use crate::address_owners::AddressOwners;
use crate::planner::FleetPlan;
use crate::protection::counters::ProtectionCounters;
use crate::takeover::{AheadNode, KeptByNode, UnloadedPolicies};

/// The reconciler's state for protections that is not in the index.
#[derive(Clone, Copy)]
pub struct ProtectionState<'a> {
    pub records: &'a [Arc<Mitigation>],
    /// By protection uid.
    pub baseline_samples: &'a BTreeMap<String, u64>,
    pub counters: &'a Arc<ProtectionCounters>,
    pub is_paused: bool,
}

/// The reconciler's state from which the fleet status is built.
pub struct StatusSources<'a> {
    pub index: &'a Index,
    /// Must have been planned from `index` as it is now, so that no new generation is compared with an older plan.
    pub fleet_plan: &'a FleetPlan,
    pub expected: &'a ExpectedState,
    pub registry: &'a NodeRegistry,
    pub pod_losses: &'a PodLosses,
    pub owners: &'a AddressOwners,
    /// Nodes whose epoch is ahead of this store.
    pub ahead: &'a BTreeMap<String, AheadNode>,
    pub kept: &'a KeptByNode,
    pub unloaded: &'a UnloadedPolicies,
    pub protection: ProtectionState<'a>,
}

pub struct InputBuilder<'a> {
    index: &'a Index,
    fleet_plan: &'a FleetPlan,
    expected: &'a ExpectedState,
    registry: &'a NodeRegistry,
    votes: &'a HealthVotes,
    services: &'a ServiceReports<'a>,
    announcers: &'a Announcers<'a>,
    owners: &'a AddressOwners,
    protection: ProtectionState<'a>,
    /// The versions that the plans contain, by uid.
    filters: BTreeMap<&'a str, &'a Filter>,
    balancers: BTreeMap<&'a str, &'a Balancer>,
    unready_nodes: Arc<BTreeSet<String>>,
    blocked_deletions: Vec<&'a ObjectKey>,
}

impl<'a> InputBuilder<'a> {
    pub fn new(
        sources: &StatusSources<'a>,
        votes: &'a HealthVotes,
        services: &'a ServiceReports<'a>,
        announcers: &'a Announcers<'a>,
    ) -> InputBuilder<'a> {
        let StatusSources { index, fleet_plan, expected, registry, owners, protection, .. } = *sources;
        let Snapshot { balancers, filters, .. } = &fleet_plan.snapshot;
        let filters = filters.iter().map(|filter| (filter.object.uid.as_str(), filter.as_ref())).collect();
        let balancers =
            balancers.iter().map(|balancer| (balancer.object.uid.as_str(), balancer.as_ref())).collect();
        let unready = index.desired().nodes.iter().flatten().filter(|(_, node)| node.is_unready);
        InputBuilder {
            index,
            fleet_plan,
            expected,
            registry,
            votes,
            services,
            announcers,
            owners,
            protection,
            filters,
            balancers,
            blocked_deletions: index.blocked_deletions().collect(),
            unready_nodes: Arc::new(unready.map(|(name, _)| name.clone()).collect()),
        }
    }

    /// Returns the object's input, without its rollout, and the names of its counters. `wall` is in Unix milliseconds.
    pub fn build(
        &self,
        key: &ObjectKey,
        entry: &IndexEntry,
        epoch: Epoch,
        wall: i64,
    ) -> Option<(StatusInput, Vec<CounterName>)> {
        let mut input = self.common(&entry.uid, entry.generation, epoch, wall);
        let counters = match key.kind {
            Kind::XdpFilter => self.add_filter(&mut input, entry),
            Kind::XdpLoadBalancer => self.add_balancer(&mut input, entry),
            Kind::XdpAddressSet => {
                self.add_set(&mut input, &key.name, entry);
                Vec::new()
            }
            Kind::XdpProtection => {
                self.add_protection(&mut input, entry);
                Vec::new()
            }
            Kind::XdpBgpPeer => {
                self.add_validity(&mut input, entry);
                input.detail = Detail::BgpPeer(self.announcers.bgp.listed(&entry.uid));
                Vec::new()
            }
            Kind::XdpAddressPool => {
                self.add_validity(&mut input, entry);
                input.detail = Detail::AddressPool(
                    pool_info(&entry.uid, &self.fleet_plan.snapshot, self.index, self.registry)
                        .unwrap_or_default(),
                );
                Vec::new()
            }
            Kind::XdpMitigation | Kind::XdpNode => return None,
        };
        if let Some(gone) = self.index.state().mass_deletion()
            && self.index.has_vanished(key)
        {
            let message = format!(
                "{gone} objects disappeared from the source at once; all stay enforced until you run `kubectl \
                     sluice confirm-deletion` or list them in the fleet's deletionGuard.confirmed"
            );
            // This hides other reasons, such as a set's list that the source no longer reads.
            input.rejection = Some(Problem::new(Reason::MassDeletion, message));
        }
        if self.index.desired().nodes.is_some() && !entry.generated {
            input.blocked_deletion = self.outdated_list(key).or_else(|| self.blocked_deletion(&entry.uid));
        }
        Some((input, counters))
    }

    /// Returns the problem if the set keeps an earlier version of a list.
    ///
    /// The last valid contents of a list may still have addresses that a commit has removed.
    fn outdated_list(&self, key: &ObjectKey) -> Option<Problem> {
        let set = self.index.sets().get(&key.name)?;
        if key.kind != Kind::XdpAddressSet || !set.ignores_an_edit {
            return None;
        }
        Some(Problem::new(
            Reason::UnreadList,
            format!("it keeps the last valid version of {}", set.faults.first()?),
        ))
    }

    /// Returns the problem if the filter uses a deleted set, or if nodes still enforce any deleted object.
    fn blocked_deletion(&self, uid: &str) -> Option<Problem> {
        if let Some((rule, set)) =
            self.filters.get(uid).and_then(|filter| self.index.deleted_sets(filter).pop())
        {
            let message =
                format!("rule {rule} still uses the deleted set {set}: restore the set, or edit the rule");
            return Some(Problem::new(Reason::UnknownSet, message));
        }
        let first = self.blocked_deletions.first()?;
        let count = self.blocked_deletions.len();
        let message = format!(
            "nodes still enforce deleted objects ({count} in all, such as {first}): restore them, or run `kubectl sluice \
             confirm-deletion`"
        );
        Some(Problem::new(Reason::MassDeletion, message))
    }

    /// Like [`InputBuilder::build`], for a mitigation.
    pub fn build_mitigation(
        &self,
        record: &Arc<Mitigation>,
        epoch: Epoch,
        wall: i64,
    ) -> (StatusInput, Vec<CounterName>) {
        let filter = self.filters.get(record.uid.as_str()).copied();
        let generation = filter.map_or(0, |filter| filter.object.generation);
        let input = StatusInput {
            hash: filter.map(filter_hash),
            detail: Detail::Mitigation(record.clone()),
            ..self.common(&record.uid, generation, epoch, wall)
        };
        (input, filter.map_or_default(counter_names::of_filter))
    }

    fn common(&self, uid: &str, generation: i64, epoch: Epoch, wall: i64) -> StatusInput {
        StatusInput {
            uid: uid.to_owned(),
            generation,
            incarnation: epoch.incarnation,
            nodes: self.expected.policy(uid),
            missing_agents: self.fleet_plan.snapshot.missing_agents.get(uid).cloned().unwrap_or_default(),
            unready_nodes: self.unready_nodes.clone(),
            at: wall,
            upstream: self.announcers.bgp.upstream(uid, &self.fleet_plan.snapshot),
            cni_conflict: self.cni_conflict(uid),
            ..StatusInput::default()
        }
    }

    fn cni_conflict(&self, uid: &str) -> Option<sluice_index::CniConflict> {
        let cni = &self.fleet_plan.snapshot.cni;
        if let Some(filter) = self.filters.get(uid)
            && sluice_index::uses_xdp(filter)
        {
            return cni.conflict(&filter.object.kind, &filter.interfaces);
        }
        let balancer = self.balancers.get(uid)?;
        cni.conflict(&balancer.object.kind, &balancer.interfaces)
    }

    fn add_protection(&self, input: &mut StatusInput, entry: &IndexEntry) {
        let active = entry.protection();
        input.hash = active.map(|protection| filter_hash(&protection.sampling_filter()));
        self.add_validity(input, entry);

        if let Some(upstream) = active.and_then(|protection| protection.upstream.as_ref()) {
            self.add_upstream(input, upstream);
        }

        let records = self.protection.records.iter().filter(|record| record.protection_uid == entry.uid);
        input.detail = Detail::Protection(ProtectionInfo {
            mode: active.map(|protection| protection.mode),
            active_mitigations: records.filter(|record| record.is_active()).count() as u32,
            baseline_samples: self.protection.baseline_samples.get(&entry.uid).copied().unwrap_or_default(),
            is_paused: self.protection.is_paused,
        });
    }

    fn add_upstream(&self, input: &mut StatusInput, upstream: &Upstream) {
        let obstacle = |kind| self.announcers.bgp.obstacle(&upstream.peers, kind, &self.fleet_plan.snapshot);
        let flow_spec_problem =
            if upstream.flow_spec.is_some() { obstacle(RouteKind::FlowSpec) } else { None };
        let Some(blackhole) = &upstream.blackhole else {
            input.upstream.problem = flow_spec_problem;
            return;
        };
        input.upstream.problem = flow_spec_problem.or_else(|| obstacle(RouteKind::Blackhole));
        input.upstream.confinement = sluice_status::confinement(RouteKind::Blackhole, &blackhole.communities);
    }

    /// Adds the rejection of an object whose last valid version is always active.
    fn add_validity(&self, input: &mut StatusInput, entry: &IndexEntry) {
        let active = entry.last_valid.as_ref().map(|policy| policy.object().generation);
        input.active_generation = active.filter(|active| *active != entry.generation);
        input.rejection = rejection(entry, self.fleet_plan, input.active_generation);
    }

    fn add_filter(&self, input: &mut StatusInput, entry: &IndexEntry) -> Vec<CounterName> {
        let mut info = FilterInfo::default();
        let mut counters = Vec::new();
        if let Some(Policy::Filter(newest)) = &entry.last_valid {
            let filter = self.filters.get(entry.uid.as_str()).copied().unwrap_or(newest);
            input.hash = Some(filter_hash(filter));
            input.active_generation =
                Some(filter.object.generation).filter(|active| *active != entry.generation);
            info.rules = u32::try_from(filter.spec_rules().len()).unwrap_or(u32::MAX);
            info.mode = Some(filter.mode);
            info.expired_at = self.fleet_plan.snapshot.expired_at.get(&entry.uid).copied();
            counters = counter_names::of_filter(filter);
        }
        input.rejection = rejection(entry, self.fleet_plan, input.active_generation);
        // Warnings describe the active generation, so they would mislead beside a rejected newer one.
        if input.rejection.is_none() {
            info.warnings = self.expected.warnings.get(&entry.uid).cloned().unwrap_or_default();
        }
        input.detail = Detail::Filter(info);
        counters
    }

    fn add_balancer(&self, input: &mut StatusInput, entry: &IndexEntry) -> Vec<CounterName> {
        let mut info = BalancerInfo::default();
        let mut counters = Vec::new();
        if let Some(Policy::Balancer(newest)) = &entry.last_valid {
            let active = self.balancers.get(entry.uid.as_str()).copied();
            input.active_generation = active
                .map(|balancer| balancer.object.generation)
                .filter(|active| *active != entry.generation);
            let balancer = active.unwrap_or(newest);
            input.hash = Some(balancer_hash(balancer));
            info = balancer_info(
                balancer,
                self.fleet_plan,
                self.votes,
                self.services,
                self.announcers,
                self.owners,
            );
            if input.nodes.is_empty()
                && let Some(nodes) = &self.index.desired().nodes
            {
                info.exclusion = exclusion(&balancer.nodes, nodes);
            }
            counters = counter_names::of_balancer(balancer);
        }
        input.rejection = rejection(entry, self.fleet_plan, input.active_generation);
        input.detail = Detail::Balancer(info);
        counters
    }

    fn add_set(&self, input: &mut StatusInput, name: &str, entry: &IndexEntry) {
        input.nodes = self.expected.set(name);
        input.rejection = rejection(entry, self.fleet_plan, None);
        let copied_into = if input.nodes.is_empty() { self.first_user_of_set(name) } else { None };
        let mut info = SetInfo { name: name.to_owned(), copied_into, ..SetInfo::default() };
        let Some(Policy::Set(definition)) = &entry.last_valid else {
            input.detail = Detail::Set(info);
            return;
        };

        let is_loaded = !self.index.state().unloaded_sets.contains(name);
        if is_loaded && let Some(contents) = self.fleet_plan.snapshot.sets.get(name) {
            input.hash = Some(contents.hash());
            info.size = Some(SetSize {
                entries: contents.entries,
                prefixes: u32::try_from(contents.addresses.len()).unwrap_or(u32::MAX),
            });
        }
        if let Some(resolution) = self.index.sets().get(name) {
            info.errors = resolution.faults.clone();
            info.warnings = resolution.warnings.clone();
            if let Some(unresolved) = &resolution.unresolved {
                input
                    .rejection
                    .get_or_insert(Problem::new(unresolved_reason(unresolved), unresolved.to_string()));
            }
        }

        if let Some(networks) = self.fleet_plan.snapshot.feed_exceptions.of_set(name) {
            info.spared = networks.iter().map(|network| network.to_string()).collect();
        }
        info.feeds = definition.lists.iter().filter_map(|list| feed_info(list, self.index)).collect();
        let host =
            |name: &String| (name.clone(), self.index.state().hosts.get(name).cloned().unwrap_or_default());
        info.hosts = definition.lists.iter().filter_map(ListRef::host).map(host).collect();
        input.detail = Detail::Set(info);
    }

    /// Returns the first planned filter that uses the set, as `KIND/NAME`.
    fn first_user_of_set(&self, name: &str) -> Option<String> {
        let mut filters = self.fleet_plan.snapshot.classes.values().flat_map(|class| &class.filters);
        let filter = filters.find(|filter| filter.sets().any(|set| set == name))?;
        Some(format!("{}/{}", filter.object.kind, filter.object.name))
    }
}

fn unresolved_reason(unresolved: &Unresolved) -> Reason {
    match unresolved {
        Unresolved::UnknownSet(..) | Unresolved::WithoutContents(_) => Reason::UnknownSet,
        Unresolved::Cycle(_) => Reason::SetCycle,
        Unresolved::UnreadList { .. } => Reason::UnreadList,
        Unresolved::TooLarge { .. } | Unresolved::Selection(_) => Reason::Invalid,
    }
}

fn feed_info(list: &ListRef, index: &Index) -> Option<FeedInfo> {
    let ListRef::Feed(feed) = list else { return None };
    let state = index.feed_states().get(feed).cloned().unwrap_or_default();
    let entries = state.good.as_ref().map(|good| good.entries);
    let skipped_lines = state.good.map(|good| good.skipped).filter(|lines| *lines > 0);
    Some(FeedInfo {
        url: list.to_string(),
        entries,
        skipped_lines,
        fetched: state.fetched,
        error: state.fault,
    })
}

/// Returns the problem if the object's newest version is invalid, or was left out of the plans.
fn rejection(entry: &IndexEntry, fleet_plan: &FleetPlan, active_generation: Option<i64>) -> Option<Problem> {
    let unplanned = fleet_plan.rejections.get(&entry.uid).cloned();
    let invalid =
        (!entry.errors.is_empty()).then(|| Problem::new(Reason::Invalid, errors_text(&entry.errors)));
    if active_generation.is_some() {
        invalid.or(unplanned)
    } else {
        // No generation is active. The cause of that, such as a rejected address, takes precedence over validation errors.
        unplanned.or(invalid)
    }
}

/// Names the first errors. `kubectl sluice lint` prints them all.
fn errors_text(errors: &[String]) -> String {
    const MAX_NAMED: usize = 3;
    sluice_policy::short_list(errors, MAX_NAMED, "; ")
}
