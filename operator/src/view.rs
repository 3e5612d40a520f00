//! What is said of every object and node at one moment: the base of status, CLI and metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use sluice_compile::{balancer_hash, filter_hash};
use sluice_crds::{Kind, reason};
use sluice_index::{Held, Index, ObjectKey, Policy, Problem, Snapshot};
use sluice_plan::{Epoch, Hash};
use sluice_policy::{Balancer, Filter, ListRef, Mode, SetDefinition};
use sluice_rollout::Seen;
use sluice_sets::Unresolved;
use sluice_status::{
    Book, Counters, FeedFacts, NodeState, Placed, PolicyState, SetFacts, SetSize, policy_state,
};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::backends::{Unhealthy, Votes, unserved};
use crate::clock::Moment;
use crate::counters::{self, Entry};
use crate::edits::{Edit, outcome};
use crate::planner::{AllRings, Planned};
use crate::rollouts;

/// A replica that has just come to decide, or decides on after a moment without a quorum, knows everything by then.
pub const SOON: Duration = Duration::from_secs(5);

pub async fn knows_soon(view: &mut watch::Receiver<Arc<View>>) -> bool {
    timeout(SOON, view.wait_for(|view| view.known)).await.is_ok_and(|known| known.is_ok())
}

#[derive(Clone, Debug, Default)]
pub struct View {
    /// By a replica that decides; the others know nothing.
    pub known: bool,
    pub epoch: Epoch,
    /// Every known node was heard of since this process started, or is overdue.
    pub settled: bool,
    /// There may be no other nodes: until then nobody can say that a policy is in force on all.
    pub all_known: bool,
    pub objects: BTreeMap<ObjectKey, (Placed, PolicyState)>,
    pub nodes: BTreeMap<String, Arc<NodeState>>,
    /// By all nodes together, since this replica decides.
    pub counted: Arc<Counters>,
    /// Those of the cluster on which no agent was ever heard of, but for those that are to have none.
    pub without_agent: BTreeSet<String>,
    pub node_class: BTreeMap<String, String>,
    /// By class, the plan that each of its nodes is to hold.
    pub(crate) class_plans: BTreeMap<String, Hash>,
    pub problems: Vec<Problem>,
    /// Nodes that enforce what this store never agreed on, with their epochs.
    pub ahead: BTreeMap<String, Epoch>,
    entries: BTreeMap<ObjectKey, Vec<Entry>>,
    /// By what nodes say now: the plans may have to follow.
    pub unhealthy: Unhealthy,
    /// Whose outcome is shown here, until it is written down.
    pub edits: Vec<Arc<Edit>>,
}

impl View {
    /// The statuses of these objects say what became of their newest versions.
    pub fn end_edits(&self, is_written: impl Fn(&ObjectKey) -> bool) {
        for edit in self.edits.iter().filter(|edit| is_written(&edit.key)) {
            let outcome = self.objects.get(&edit.key).and_then(|(placed, state)| outcome(placed, state));
            edit.end(outcome.and_then(Result::err).as_deref());
        }
    }

    /// The highest of the nodes that are ahead. It counts disasters: one that says billions lies, and would leave no number for the
    /// next.
    pub fn lost_incarnation(&self) -> Option<u64> {
        self.ahead.values().map(|epoch| epoch.incarnation).filter(|number| *number < 1 << 32).max()
    }

    /// Under what the object counts, in its own order.
    pub fn entries(&self, key: &ObjectKey) -> &[Entry] {
        self.entries.get(key).map_or(&[], Vec::as_slice)
    }

    /// The plan that a node is to hold; none before one is agreed on.
    pub fn planned(&self, node: &str) -> Option<Hash> {
        self.class_plans.get(self.node_class.get(node)?).copied()
    }
}

/// `planned` belongs to the index as it was when it was last planned for, so no newer generation is ever held against
/// an older plan. `seen` is what nodes say to filters that roll out, by uid.
pub fn view(
    index: &Index,
    planned: &Planned,
    book: &Book,
    seen: &BTreeMap<String, Vec<Seen>>,
    ahead: &BTreeMap<String, Epoch>,
    epoch: Epoch,
    at: Moment,
) -> View {
    let now = at.steady;
    let votes = Votes::count(&planned.snapshot, &planned.rings, book, now);
    let versions = Versions::of(planned);
    let heard = |uid: &String| seen.get(uid).map_or(&[][..], Vec::as_slice);
    let others_turn = index.others_turn(seen, now);
    let (mut objects, mut entries) = (BTreeMap::new(), BTreeMap::new());
    for (key, held) in &index.state().held {
        let (mut placed, counted) = place(key, held, &versions, &votes);
        placed.refusal = refusal(held, planned, placed.in_force);
        placed.incarnation = epoch.incarnation;
        if key.kind == Kind::XdpAddressSet.name() {
            placed.set = Some(SetFacts::default());
            placed.nodes = planned.meant.set(&key.name);
        } else {
            placed.nodes = planned.meant.policy(&held.uid);
            placed.awaited = planned.snapshot.awaited.get(&held.uid).cloned().unwrap_or_default();
            placed.at = at.wall;
        }
        if let Some(Policy::Set(definition)) = &held.good {
            place_set(&mut placed, definition, index, planned);
        }
        // They speak of the generation that is in force, and of no other.
        if placed.refusal.is_none() {
            placed.warnings = planned.warnings.get(&held.uid).cloned().unwrap_or_default();
        }
        if let Some(gone) = index.state().mass_deletion.filter(|_| index.has_vanished(key)) {
            let message =
                format!("{gone} objects vanished from the source at once; all stay in force until confirmed");
            placed.refusal.get_or_insert((reason::MASS_DELETION.to_owned(), message));
        }
        let state = policy_state(&placed, book, now);
        placed.rolling = rollouts::facts(held, heard(&held.uid), others_turn, &state, now);
        entries.insert(key.clone(), counted);
        objects.insert(key.clone(), (placed, state));
    }
    View {
        known: true,
        epoch,
        settled: book.settled(now),
        all_known: true,
        objects,
        nodes: book.nodes().clone(),
        counted: book.counted().clone(),
        without_agent: index
            .without_agent()
            .map(|(name, _)| name)
            .filter(|name| !book.nodes().contains_key(*name))
            .cloned()
            .collect(),
        node_class: planned.node_class.iter().map(|(node, class)| (node.clone(), class.0.clone())).collect(),
        class_plans: planned.hashes.iter().map(|(class, hash)| (class.0.clone(), *hash)).collect(),
        problems: problems(index).chain(ahead.iter().map(lost)).collect(),
        ahead: ahead.clone(),
        entries,
        unhealthy: votes.unhealthy,
        edits: Vec::new(),
    }
}

/// Those of the source. Objects that vanished have no status that anybody reads.
fn problems(index: &Index) -> impl Iterator<Item = Problem> {
    let held = index.state().mass_deletion.map(|gone| Problem {
        place: format!("the deletion of {gone} objects that vanished at once"),
        message: "waits for `kubectl sluice confirm-deletion`".to_owned(),
    });
    index.problems().iter().cloned().chain(held)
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
    fn of(planned: &'a Planned) -> Versions<'a> {
        let Snapshot { balancers, filters, ended, .. } = &planned.snapshot;
        Versions {
            balancers: balancers.iter().map(|one| (one.object.uid.as_str(), one.as_ref())).collect(),
            filters: filters.iter().map(|one| (one.object.uid.as_str(), one.as_ref())).collect(),
            ended,
            rings: &planned.rings,
        }
    }
}

fn place(key: &ObjectKey, held: &Held, versions: &Versions, votes: &Votes) -> (Placed, Vec<Entry>) {
    let mut placed = Placed {
        key: Some(key.clone()),
        uid: held.uid.clone(),
        generation: held.generation,
        ..Placed::default()
    };
    let older = |generation: i64| (generation != held.generation).then_some(generation);
    let entries = match &held.good {
        Some(Policy::Filter(newest)) => {
            let filter = versions.filters.get(held.uid.as_str()).copied().unwrap_or(newest);
            placed.rules = u32::try_from(filter.spec_rules().len()).unwrap_or(u32::MAX);
            placed.mode = if filter.mode == Mode::Audit { "Audit" } else { "Enforce" }.to_owned();
            placed.hash = Some(filter_hash(filter));
            placed.in_force = older(filter.object.generation);
            placed.ended = versions.ended.get(&held.uid).copied();
            counters::of_filter(filter)
        }
        Some(Policy::Balancer(newest)) => {
            let balancer = versions.balancers.get(held.uid.as_str()).copied();
            placed.in_force = balancer.and_then(|balancer| older(balancer.object.generation));
            let balancer = balancer.unwrap_or(newest);
            placed.hash = Some(balancer_hash(balancer));
            place_backends(&mut placed, balancer, votes);
            placed.unserved = versions.rings.get(&held.uid).map(unserved).unwrap_or_default();
            counters::of_balancer(balancer)
        }
        Some(Policy::Set(_)) | None => Vec::new(),
    };
    (placed, entries)
}

fn place_set(placed: &mut Placed, definition: &SetDefinition, index: &Index, planned: &Planned) {
    let name = &definition.object.name;
    let found = index.sets().get(name);
    let contents = planned.snapshot.sets.get(name);
    placed.hash = contents.map(|contents| contents.hash());
    placed.set = Some(SetFacts {
        size: contents.map(|contents| SetSize {
            entries: contents.entries,
            prefixes: u32::try_from(contents.addresses.len()).unwrap_or(u32::MAX),
        }),
        faults: found.map(|found| found.faults.clone()).unwrap_or_default(),
        feeds: definition.lists.iter().filter_map(|list| feed_facts(list, index)).collect(),
    });
    if let Some(unresolved) = found.and_then(|found| found.unresolved.as_ref()) {
        placed.refusal.get_or_insert((unresolved_reason(unresolved).to_owned(), unresolved.to_string()));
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

fn feed_facts(list: &ListRef, index: &Index) -> Option<FeedFacts> {
    let ListRef::Feed(feed) = list else { return None };
    let state = index.feed_states().get(feed).cloned().unwrap_or_default();
    let entries = state.good.map(|good| good.entries);
    Some(FeedFacts { url: feed.url.clone(), entries, fetched: state.fetched, fault: state.fault })
}

fn refusal(held: &Held, planned: &Planned, in_force: Option<i64>) -> Option<(String, String)> {
    let unplanned = planned.refusals.get(&held.uid).cloned();
    let invalid = (!held.refusals.is_empty()).then(|| ("Invalid".to_owned(), held.refusals.join("; ")));
    if in_force.is_some() {
        invalid.or(unplanned)
    } else {
        // Without its addresses nothing of it is in force, whatever else is wrong with its newest generation.
        unplanned.or(invalid)
    }
}

fn place_backends(placed: &mut Placed, balancer: &Balancer, votes: &Votes) {
    placed.checked = balancer.health_check.is_some();
    for backend in &balancer.backends {
        let health = votes.of(&balancer.object.uid, backend.address);
        let (healthy, why) = match health {
            Some((healthy, why)) => (Some(healthy), why),
            None => (balancer.health_check.is_none().then_some(true), String::new()),
        };
        placed.backends.push((backend.address.to_string(), healthy, why));
    }
    let healthy = placed.backends.iter().filter(|(_, healthy, _)| *healthy != Some(false)).count();
    let counts = (
        u32::try_from(healthy).unwrap_or(u32::MAX),
        u32::try_from(placed.backends.len()).unwrap_or(u32::MAX),
    );
    placed.ports = balancer.ports.iter().map(|port| (port.name.clone(), counts.0, counts.1)).collect();
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use sluice_status::{Expected, Total};

    use super::*;
    use crate::metrics;

    /// The bound is far above what it takes, so that a busy machine does not fail it, and a look at every rule of every node does.
    #[test]
    fn a_scrape_costs_no_more_than_there_are_rules() {
        let key = ObjectKey::new(Kind::XdpFilter, "", "edge");
        let nodes: Vec<String> = (0..5_000).map(|node| format!("node-{node:04}")).collect();
        let expected = |name: &String| Expected { node: name.as_str().into(), ..Expected::default() };
        let expected = nodes.iter().map(expected).collect();
        let placed = Placed { uid: "u".to_owned(), nodes: expected, ..Placed::default() };
        let rule = |number: u32| Entry { name: format!("rule-{number}"), verdict: "drop" };
        let flood = ("u".to_owned(), "rule-999".to_owned(), "drop".to_owned());
        let view = View {
            known: true,
            objects: [(key.clone(), (placed, PolicyState::default()))].into(),
            nodes: nodes.into_iter().map(|name| (name, Arc::default())).collect(),
            counted: Arc::new([(flood, Total { packets: 3, ..Total::default() })].into()),
            entries: [(key, (0..1_000).map(rule).collect())].into(),
            ..View::default()
        };
        let begun = Instant::now();
        let text = metrics::text(Arc::new(view), None);
        assert!(begun.elapsed() < Duration::from_secs(1), "took {:?}", begun.elapsed());
        assert!(text.contains(r#"rule="rule-999",verdict="drop"} 3"#), "{text}");
    }

    #[test]
    fn no_node_has_a_recovery_use_up_all_incarnations() {
        let node = |incarnation: u64| (incarnation.to_string(), Epoch { incarnation, ..Epoch::default() });
        let view = View { ahead: [2, 3, u64::MAX - 1].map(node).into(), ..View::default() };
        assert_eq!(view.lost_incarnation(), Some(3));
    }
}
