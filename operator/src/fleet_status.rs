//! A point-in-time status of every object and node, from which object statuses, CLI responses and metrics are derived.

pub mod address_facts;
pub mod backend_health;
mod balancer_info;
mod counter_names;
pub mod counters;
pub mod diagnose;
pub mod expected;
pub mod machines;
mod object_input;
mod pool_info;
mod replacements;
pub mod rollout_progress;
pub mod service_reports;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use sluice_crds::Kind;
use sluice_index::rollout::NodeObservation;
use sluice_index::{Desired, Index, ObjectKey, SourceError};
use sluice_plan::{Epoch, Hash};
use sluice_policy::{AddressPool, Balancer, Protection};
use sluice_status::{Announcers, Counters, Detail, NodeCounts, NodeState, StatusInput, count_nodes};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::change_trace::{ChangeTrace, outcome};
use crate::clock::Timestamps;
use crate::fleet_status::address_facts::AddressFacts;
use crate::fleet_status::backend_health::HealthVotes;
use crate::fleet_status::object_input::InputBuilder;
use crate::fleet_status::service_reports::ServiceReports;
use crate::planner::BackendStates;
use crate::protection::counters::ProtectionCounters;
use crate::takeover::{AheadNode, KeptByNode};
use counter_names::CounterName;
pub use object_input::{ProtectionState, StatusSources};

/// Incarnations grow only with disaster recoveries, so only a faulty agent reports one this high.
const IMPLAUSIBLE_INCARNATION: u64 = 1 << 32;
/// The time within which a replica has a fleet status after it becomes leader or regains its quorum.
pub const LEADERSHIP_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns true once this replica has a fleet status, or false after [`LEADERSHIP_TIMEOUT`].
pub async fn wait_for_leadership(fleet_status: &mut watch::Receiver<Arc<FleetStatus>>) -> bool {
    let outcome = timeout(LEADERSHIP_TIMEOUT, fleet_status.wait_for(|status| status.is_leader)).await;
    matches!(outcome, Ok(Ok(_)))
}

#[derive(Clone, Debug, Default)]
pub struct FleetStatus {
    /// Only the leader has a fleet status. On followers, all other fields are empty.
    pub is_leader: bool,
    pub epoch: Epoch,
    /// Every known node has reported to this leader or has timed out.
    pub settled: bool,
    /// The leader knows every node. Until then it cannot report a policy as enforced on all nodes.
    pub all_known: bool,
    pub objects: BTreeMap<ObjectKey, (StatusInput, NodeCounts)>,
    pub nodes: BTreeMap<String, Arc<NodeState>>,
    /// The counters of all nodes, summed since this replica became leader.
    pub totals: Arc<Counters>,
    /// The cluster's nodes that should run an agent, but from which none has ever connected.
    pub without_agent: BTreeSet<String>,
    /// The version of each balancer that was granted its addresses.
    pub balancers: Vec<Arc<Balancer>>,
    pub pools: Vec<AddressPool>,
    /// The [`sluice_index::Desired::pools_version`] from which `pools` were derived.
    pub pools_version: Hash,
    pub node_class: BTreeMap<String, String>,
    /// The hash of each class's desired plan.
    pub(crate) class_plans: BTreeMap<String, Hash>,
    pub problems: Vec<SourceError>,
    /// Nodes that enforce an epoch that this store never committed.
    pub ahead: BTreeMap<String, AheadNode>,
    /// The objects that nodes keep from a lost store.
    pub kept: KeptByNode,
    /// The VIPs that nodes have lost in a reboot, while their load balancers are missing.
    pub unloaded_vips: Vec<sluice_proto::v1::VipOwner>,
    counter_names: BTreeMap<ObjectKey, Vec<CounterName>>,
    /// The plans must change if they were made from other states.
    pub backends: BackendStates,
    /// A deletion waits for a user's confirmation.
    pub holds_deletion: bool,
    /// The traced changes whose outcome is in this status and has not been written yet.
    pub changes: Vec<Arc<ChangeTrace>>,
    /// The last valid version of each protection, by uid.
    pub protections: BTreeMap<String, Protection>,
    /// A user has paused automatic dropping in the whole fleet.
    pub is_paused: bool,
    pub protection_counters: Arc<ProtectionCounters>,
    pub addresses: Arc<AddressFacts>,
    pub source: Arc<Desired>,
    pub checkpoint_risk: Option<sluice_checkpoint::Risk>,
    pub hosts: BTreeMap<String, sluice_index::HostState>,
}

impl FleetStatus {
    /// Ends the traces of the objects whose written status shows the outcome of their newest version.
    pub fn end_traces(&self, is_written: impl Fn(&ObjectKey) -> bool) {
        for change in self.changes.iter().filter(|change| is_written(&change.key)) {
            let outcome = self.objects.get(&change.key).and_then(|(input, counts)| outcome(input, counts));
            change.end(outcome.and_then(Result::err).as_deref());
        }
    }

    /// Returns the highest incarnation of the nodes that are ahead of this store. Implausible values are ignored, because a faulty
    /// agent could otherwise exhaust the counter.
    pub fn lost_incarnation(&self) -> Option<u64> {
        let incarnations = self.ahead.values().map(|node| node.origin.epoch.incarnation);
        incarnations.filter(|incarnation| *incarnation < IMPLAUSIBLE_INCARNATION).max()
    }

    /// Returns the names of the object's counters, in policy order.
    pub fn counter_names(&self, key: &ObjectKey) -> &[CounterName] {
        self.counter_names.get(key).map_or(&[], Vec::as_slice)
    }

    /// Returns the hash of the node's desired plan, or `None` until one is committed.
    pub fn expected_plan(&self, node: &str) -> Option<Hash> {
        self.class_plans.get(self.node_class.get(node)?).copied()
    }
}

/// Builds the fleet status. `observations` holds the nodes' progress for each filter that is rolling out, by uid.
pub fn build(
    sources: &StatusSources,
    observations: &BTreeMap<String, Vec<NodeObservation>>,
    epoch: Epoch,
    at: Timestamps,
) -> FleetStatus {
    let StatusSources { index, fleet_plan, registry, pod_losses, ahead, protection, .. } = *sources;
    let now = at.monotonic;
    let votes = HealthVotes::count(&fleet_plan.snapshot, &fleet_plan.rings, registry, now);
    let announcers = Announcers::of(registry, now);
    let services = ServiceReports::of(&fleet_plan.snapshot, &fleet_plan.rings, registry, pod_losses, now);
    let inputs = InputBuilder::new(sources, &votes, &services, &announcers);
    let awaits_other_rollout = index.awaits_other_rollout(observations, now);

    let mut objects = BTreeMap::new();
    let mut counter_names = BTreeMap::new();
    for (key, entry) in &index.state().entries {
        let Some((mut input, counters)) = inputs.build(key, entry, epoch, at.wall) else { continue };
        let counts = count_nodes(&input, registry, now);
        if let Detail::Filter(filter) = &mut input.detail {
            let observed = observations.get(&entry.uid).map_or(&[][..], Vec::as_slice);
            filter.rollout = rollout_progress::info(entry, observed, awaits_other_rollout, &counts, now);
        }
        counter_names.insert(key.clone(), counters);
        objects.insert(key.clone(), (input, counts));
    }
    for record in protection.records {
        let (input, counters) = inputs.build_mitigation(record, epoch, at.wall);
        let key = ObjectKey::new(Kind::XdpMitigation, "", &record.name);
        let counts = count_nodes(&input, registry, now);
        counter_names.insert(key.clone(), counters);
        objects.insert(key, (input, counts));
    }

    let without_agent = index.without_agent().map(|(name, _)| name);
    let never_connected = without_agent.filter(|name| !registry.nodes().contains_key(*name));
    FleetStatus {
        is_leader: true,
        epoch,
        settled: registry.settled(now),
        all_known: true,
        objects,
        nodes: registry.nodes().clone(),
        totals: registry.totals().clone(),
        without_agent: never_connected.cloned().collect(),
        balancers: fleet_plan.snapshot.balancers.clone(),
        pools: fleet_plan.snapshot.pools.clone(),
        pools_version: index.desired().pools_version(),
        node_class: fleet_plan
            .node_class
            .iter()
            .map(|(node, class)| (node.clone(), class.0.clone()))
            .collect(),
        class_plans: fleet_plan.hashes.iter().map(|(class, hash)| (class.0.clone(), *hash)).collect(),
        problems: problems(index)
            .chain(pool_info::retired(&fleet_plan.snapshot))
            .chain(ahead.iter().map(ahead_problem))
            .collect(),
        ahead: ahead.clone(),
        kept: sources.kept.clone(),
        unloaded_vips: sources.unloaded.vips(),
        counter_names,
        backends: BackendStates { services: services.backends(&votes), unhealthy: votes.unhealthy },
        changes: Vec::new(),
        protections: index
            .protections()
            .map(|protection| (protection.object.uid.clone(), protection.clone()))
            .collect(),
        is_paused: protection.is_paused,
        protection_counters: protection.counters.clone(),
        addresses: Arc::default(),
        source: Arc::default(),
        checkpoint_risk: None,
        holds_deletion: index.state().mass_deletion().is_some() || !index.stand_ins().is_empty(),
        hosts: index.state().hosts.clone(),
    }
}

/// Lists the source's problems. Held deletions are included, because a deleted object has no status that users can read.
fn problems(index: &Index) -> impl Iterator<Item = SourceError> {
    let blocked = index.state().mass_deletion().map(|gone| SourceError {
        place: format!("the deletion of {gone} objects that disappeared at once"),
        message: "waits for `kubectl sluice confirm-deletion`".to_owned(),
    });
    let replaced = index.stand_ins().iter().map(|(old, new)| SourceError {
        place: format!("the deletion of {old}"),
        message: format!(
            "waits until its replacement {new} works: correct that, or run `kubectl sluice confirm-deletion`"
        ),
    });
    index.problems().iter().cloned().chain(blocked).chain(replaced).chain(index.admin_host_problems())
}

pub fn ahead_problem((name, node): (&String, &AheadNode)) -> SourceError {
    SourceError { place: format!("node {name}"), message: node.message() }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use sluice_status::{Expected, Total};

    use super::*;
    use crate::http::metrics;

    /// The time limit is generous, so that a busy machine passes. Visiting every rule of every node would still exceed it.
    #[test]
    fn a_scrape_does_not_visit_every_rule_of_every_node() {
        let key = ObjectKey::new(Kind::XdpFilter, "", "edge");
        let nodes: Vec<String> = (0..5_000).map(|node| format!("node-{node:04}")).collect();
        let expected = |name: &String| Expected { node: name.as_str().into(), ..Expected::default() };
        let expected = nodes.iter().map(expected).collect();
        let input = StatusInput { uid: "u".to_owned(), nodes: expected, ..StatusInput::default() };
        let rule = |number: u32| CounterName { name: format!("rule-{number}"), verdict: "drop" };
        let flood = ("u".to_owned(), "rule-999".to_owned(), "drop".to_owned());
        let fleet_status = FleetStatus {
            is_leader: true,
            objects: [(key.clone(), (input, NodeCounts::default()))].into(),
            nodes: nodes.into_iter().map(|name| (name, Arc::default())).collect(),
            totals: Arc::new([(flood, Total { packets: 3, ..Total::default() })].into()),
            counter_names: [(key, (0..1_000).map(rule).collect())].into(),
            ..FleetStatus::default()
        };
        let begun = Instant::now();
        let text = metrics::text(Arc::new(fleet_status), None, sluice_telemetry::MetricsFormat::OpenMetrics);
        assert!(begun.elapsed() < Duration::from_secs(1), "took {:?}", begun.elapsed());
        assert!(text.contains(r#"rule="rule-999",verdict="drop"} 3"#), "{text}");
    }

    #[test]
    fn an_implausible_incarnation_is_ignored_for_recovery() {
        let node = |incarnation: u64| {
            let mut node = AheadNode::default();
            node.origin.epoch.incarnation = incarnation;
            (incarnation.to_string(), node)
        };
        let fleet_status =
            FleetStatus { ahead: [2, 3, u64::MAX - 1].map(node).into(), ..FleetStatus::default() };
        assert_eq!(fleet_status.lost_incarnation(), Some(3));
    }
}
