//! What is said of every object and node at one moment: the base of status, CLI and metrics.

pub mod backend_health;
pub mod counters;
pub mod diagnose;
pub mod expected;
pub mod rollout_progress;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use sluice_compile::{balancer_hash, filter_hash};
use sluice_crds::{Kind, reason};
use sluice_index::{Index, IndexEntry, ObjectKey, Policy, Problem, Snapshot};
use sluice_plan::{Epoch, Hash};
use sluice_policy::{Balancer, Filter, ListRef, Mode, SetDefinition};
use sluice_rollout::NodeObservation;
use sluice_sets::Unresolved;
use sluice_status::{
    Counters, FeedInfo, NodeCounts, NodeRegistry, NodeState, SetInfo, SetSize, StatusInput, count_nodes,
};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::change_trace::{ChangeTrace, outcome};
use crate::clock::Timestamps;
use crate::fleet_status::backend_health::{HealthVotes, Unhealthy, unserved};
use crate::fleet_status::counters::CounterName;
use crate::planner::{AllRings, FleetPlan};

/// A replica that has just come to decide, or decides on after a moment without a quorum, knows everything by then.
pub const LEADERSHIP_TIMEOUT: Duration = Duration::from_secs(5);

pub async fn wait_for_leadership(fleet_status: &mut watch::Receiver<Arc<FleetStatus>>) -> bool {
    timeout(LEADERSHIP_TIMEOUT, fleet_status.wait_for(|status| status.is_leader))
        .await
        .is_ok_and(|known| known.is_ok())
}

#[derive(Clone, Debug, Default)]
pub struct FleetStatus {
    /// By a replica that decides; the others know nothing.
    pub is_leader: bool,
    pub epoch: Epoch,
    /// Every known node was heard of since this process started, or is overdue.
    pub settled: bool,
    /// There may be no other nodes: until then nobody can say that a policy is in force on all.
    pub all_known: bool,
    pub objects: BTreeMap<ObjectKey, (StatusInput, NodeCounts)>,
    pub nodes: BTreeMap<String, Arc<NodeState>>,
    /// By all nodes together, since this replica decides.
    pub totals: Arc<Counters>,
    /// Those of the cluster on which no agent was ever heard of, but for those that are to have none.
    pub without_agent: BTreeSet<String>,
    pub node_class: BTreeMap<String, String>,
    /// By class, the plan that each of its nodes is to hold.
    pub(crate) class_plans: BTreeMap<String, Hash>,
    pub problems: Vec<Problem>,
    /// Nodes that enforce what this store never agreed on, with their epochs.
    pub ahead: BTreeMap<String, Epoch>,
    counter_names: BTreeMap<ObjectKey, Vec<CounterName>>,
    /// By what nodes say now: the plans may have to follow.
    pub unhealthy: Unhealthy,
    /// Whose outcome is shown here, until it is written down.
    pub changes: Vec<Arc<ChangeTrace>>,
}

impl FleetStatus {
    /// The statuses of these objects say what became of their newest versions.
    pub fn end_traces(&self, is_written: impl Fn(&ObjectKey) -> bool) {
        for edit in self.changes.iter().filter(|edit| is_written(&edit.key)) {
            let outcome = self.objects.get(&edit.key).and_then(|(input, state)| outcome(input, state));
            edit.end(outcome.and_then(Result::err).as_deref());
        }
    }

    /// The highest of the nodes that are ahead. It counts disasters: one that says billions lies, and would leave no number for the
    /// next.
    pub fn lost_incarnation(&self) -> Option<u64> {
        self.ahead.values().map(|epoch| epoch.incarnation).filter(|number| *number < 1 << 32).max()
    }

    /// Under what the object counts, in its own order.
    pub fn counter_names(&self, key: &ObjectKey) -> &[CounterName] {
        self.counter_names.get(key).map_or(&[], Vec::as_slice)
    }

    /// The plan that a node is to hold; none before one is agreed on.
    pub fn expected_plan(&self, node: &str) -> Option<Hash> {
        self.class_plans.get(self.node_class.get(node)?).copied()
    }
}

/// `planned` belongs to the index as it was when it was last planned for, so no newer generation is ever held against
/// an older plan. `seen` is what nodes say to filters that roll out, by uid.
pub fn build(
    index: &Index,
    fleet_plan: &FleetPlan,
    registry: &NodeRegistry,
    seen: &BTreeMap<String, Vec<NodeObservation>>,
    ahead: &BTreeMap<String, Epoch>,
    epoch: Epoch,
    at: Timestamps,
) -> FleetStatus {
    let now = at.monotonic;
    let votes = HealthVotes::count(&fleet_plan.snapshot, &fleet_plan.rings, registry, now);
    let versions = Versions::of(fleet_plan);
    let heard = |uid: &String| seen.get(uid).map_or(&[][..], Vec::as_slice);
    let others_turn = index.others_turn(seen, now);
    let (mut objects, mut counter_names) = (BTreeMap::new(), BTreeMap::new());
    for (key, entry) in &index.state().entries {
        let (mut input, counted) = place(key, entry, &versions, &votes);
        input.rejection = rejection(entry, fleet_plan, input.active_generation);
        input.incarnation = epoch.incarnation;
        if key.kind == Kind::XdpAddressSet.name() {
            input.set = Some(SetInfo::default());
            input.nodes = fleet_plan.expected.set(&key.name);
        } else {
            input.nodes = fleet_plan.expected.policy(&entry.uid);
            input.missing_agents =
                fleet_plan.snapshot.missing_agents.get(&entry.uid).cloned().unwrap_or_default();
            input.at = at.wall;
        }
        if let Some(Policy::Set(definition)) = &entry.last_valid {
            place_set(&mut input, definition, index, fleet_plan);
        }
        // They speak of the generation that is in force, and of no other.
        if input.rejection.is_none() {
            input.warnings = fleet_plan.warnings.get(&entry.uid).cloned().unwrap_or_default();
        }
        if let Some(gone) = index.state().mass_deletion.filter(|_| index.has_vanished(key)) {
            let message =
                format!("{gone} objects vanished from the source at once; all stay in force until confirmed");
            input.rejection.get_or_insert((reason::MASS_DELETION.to_owned(), message));
        }
        let state = count_nodes(&input, registry, now);
        input.rollout = rollout_progress::info(entry, heard(&entry.uid), others_turn, &state, now);
        counter_names.insert(key.clone(), counted);
        objects.insert(key.clone(), (input, state));
    }
    FleetStatus {
        is_leader: true,
        epoch,
        settled: registry.settled(now),
        all_known: true,
        objects,
        nodes: registry.nodes().clone(),
        totals: registry.totals().clone(),
        without_agent: index
            .without_agent()
            .map(|(name, _)| name)
            .filter(|name| !registry.nodes().contains_key(*name))
            .cloned()
            .collect(),
        node_class: fleet_plan
            .node_class
            .iter()
            .map(|(node, class)| (node.clone(), class.0.clone()))
            .collect(),
        class_plans: fleet_plan.hashes.iter().map(|(class, hash)| (class.0.clone(), *hash)).collect(),
        problems: problems(index).chain(ahead.iter().map(lost)).collect(),
        ahead: ahead.clone(),
        counter_names,
        unhealthy: votes.unhealthy,
        changes: Vec::new(),
    }
}

/// Those of the source. Objects that vanished have no status that anybody reads.
fn problems(index: &Index) -> impl Iterator<Item = Problem> {
    let blocked = index.state().mass_deletion.map(|gone| Problem {
        place: format!("the deletion of {gone} objects that vanished at once"),
        message: "waits for `kubectl sluice confirm-deletion`".to_owned(),
    });
    index.problems().iter().cloned().chain(blocked)
}

pub fn lost((node, epoch): (&String, &Epoch)) -> Problem {
    let message = format!(
        "enforces epoch {epoch}, which this operator's store never agreed on: its volume was lost or is an older copy; \
         restore it, or run `kubectl sluice recover`"
    );
    Problem { place: format!("node {node}"), message }
}

/// What the plans are made of, by uid.
struct Versions<'a> {
    balancers: BTreeMap<&'a str, &'a Balancer>,
    filters: BTreeMap<&'a str, &'a Filter>,
    ended: &'a BTreeMap<String, i64>,
    rings: &'a AllRings,
}

impl<'a> Versions<'a> {
    fn of(fleet_plan: &'a FleetPlan) -> Versions<'a> {
        let Snapshot { balancers, filters, expired_at, .. } = &fleet_plan.snapshot;
        Versions {
            balancers: balancers.iter().map(|one| (one.object.uid.as_str(), one.as_ref())).collect(),
            filters: filters.iter().map(|one| (one.object.uid.as_str(), one.as_ref())).collect(),
            ended: expired_at,
            rings: &fleet_plan.rings,
        }
    }
}

fn place(
    key: &ObjectKey,
    entry: &IndexEntry,
    versions: &Versions,
    votes: &HealthVotes,
) -> (StatusInput, Vec<CounterName>) {
    let mut input = StatusInput {
        key: Some(key.clone()),
        uid: entry.uid.clone(),
        generation: entry.generation,
        ..StatusInput::default()
    };
    let older = |generation: i64| (generation != entry.generation).then_some(generation);
    let entries = match &entry.last_valid {
        Some(Policy::Filter(newest)) => {
            let filter = versions.filters.get(entry.uid.as_str()).copied().unwrap_or(newest);
            input.rules = u32::try_from(filter.spec_rules().len()).unwrap_or(u32::MAX);
            input.mode = if filter.mode == Mode::Audit { "Audit" } else { "Enforce" }.to_owned();
            input.hash = Some(filter_hash(filter));
            input.active_generation = older(filter.object.generation);
            input.expired_at = versions.ended.get(&entry.uid).copied();
            counters::of_filter(filter)
        }
        Some(Policy::Balancer(newest)) => {
            let balancer = versions.balancers.get(entry.uid.as_str()).copied();
            input.active_generation = balancer.and_then(|balancer| older(balancer.object.generation));
            let balancer = balancer.unwrap_or(newest);
            input.hash = Some(balancer_hash(balancer));
            place_backends(&mut input, balancer, votes);
            input.unserved = versions.rings.get(&entry.uid).map(unserved).unwrap_or_default();
            counters::of_balancer(balancer)
        }
        Some(Policy::Set(_)) | None => Vec::new(),
    };
    (input, entries)
}

fn place_set(input: &mut StatusInput, definition: &SetDefinition, index: &Index, fleet_plan: &FleetPlan) {
    let name = &definition.object.name;
    let found = index.sets().get(name);
    let contents = fleet_plan.snapshot.sets.get(name);
    input.hash = contents.map(|contents| contents.hash());
    input.set = Some(SetInfo {
        size: contents.map(|contents| SetSize {
            entries: contents.entries,
            prefixes: u32::try_from(contents.addresses.len()).unwrap_or(u32::MAX),
        }),
        errors: found.map(|found| found.faults.clone()).unwrap_or_default(),
        feeds: definition.lists.iter().filter_map(|list| feed_info(list, index)).collect(),
    });
    if let Some(unresolved) = found.and_then(|found| found.unresolved.as_ref()) {
        input.rejection.get_or_insert((unresolved_reason(unresolved).to_owned(), unresolved.to_string()));
    }
}

fn unresolved_reason(unresolved: &Unresolved) -> &'static str {
    match unresolved {
        Unresolved::UnknownSet(..) | Unresolved::WithoutContents(_) => reason::UNKNOWN_SET,
        Unresolved::Cycle(_) => reason::SET_CYCLE,
        Unresolved::UnreadList { .. } => reason::UNREAD_LIST,
        Unresolved::TooLarge { .. } => reason::INVALID,
    }
}

fn feed_info(list: &ListRef, index: &Index) -> Option<FeedInfo> {
    let ListRef::Feed(feed) = list else { return None };
    let state = index.feed_states().get(feed).cloned().unwrap_or_default();
    let entries = state.good.map(|good| good.entries);
    Some(FeedInfo { url: feed.url.clone(), entries, fetched: state.fetched, error: state.fault })
}

fn rejection(entry: &IndexEntry, fleet_plan: &FleetPlan, in_force: Option<i64>) -> Option<(String, String)> {
    let unplanned = fleet_plan.rejections.get(&entry.uid).cloned();
    let invalid = (!entry.errors.is_empty()).then(|| ("Invalid".to_owned(), entry.errors.join("; ")));
    if in_force.is_some() {
        invalid.or(unplanned)
    } else {
        // Without its addresses nothing of it is in force, whatever else is wrong with its newest generation.
        unplanned.or(invalid)
    }
}

fn place_backends(input: &mut StatusInput, balancer: &Balancer, votes: &HealthVotes) {
    input.checked = balancer.health_check.is_some();
    for backend in &balancer.backends {
        let health = votes.of(&balancer.object.uid, backend.address);
        let (healthy, why) = match health {
            Some((healthy, why)) => (Some(healthy), why),
            None => (balancer.health_check.is_none().then_some(true), String::new()),
        };
        input.backends.push((backend.address.to_string(), healthy, why));
    }
    let healthy = input.backends.iter().filter(|(_, healthy, _)| *healthy != Some(false)).count();
    let counts =
        (u32::try_from(healthy).unwrap_or(u32::MAX), u32::try_from(input.backends.len()).unwrap_or(u32::MAX));
    input.ports = balancer.ports.iter().map(|port| (port.name.clone(), counts.0, counts.1)).collect();
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use sluice_status::{Expected, Total};

    use super::*;
    use crate::http::metrics;

    /// The bound is far above what it takes, so that a busy machine does not fail it, and a look at every rule of every node does.
    #[test]
    fn a_scrape_costs_no_more_than_there_are_rules() {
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
        let text = metrics::text(Arc::new(fleet_status), None);
        assert!(begun.elapsed() < Duration::from_secs(1), "took {:?}", begun.elapsed());
        assert!(text.contains(r#"rule="rule-999",verdict="drop"} 3"#), "{text}");
    }

    #[test]
    fn no_node_has_a_recovery_use_up_all_incarnations() {
        let node = |incarnation: u64| (incarnation.to_string(), Epoch { incarnation, ..Epoch::default() });
        let fleet_status =
            FleetStatus { ahead: [2, 3, u64::MAX - 1].map(node).into(), ..FleetStatus::default() };
        assert_eq!(fleet_status.lost_incarnation(), Some(3));
    }
}
