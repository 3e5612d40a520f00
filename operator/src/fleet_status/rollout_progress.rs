//! Turns node reports into observations for each rollout, and attributes rejected plans to filter versions.

mod unreachable;

use std::collections::{BTreeMap, BTreeSet};

use sluice_index::rollout::{NodeObservation, NodePhase, Phase};
use sluice_index::{Assigned, IndexEntry, Monotonic, Newest, RolloutState};
use sluice_status::{Expected, NodeCounts, NodeRegistry, RolloutInfo, observe, programmed_since};

use crate::planner::{DegradedPlan, FleetPlan};

pub use unreachable::cut_off;

/// The desired version on each node, by the uid of each filter that is rolling out.
#[derive(Debug, Default)]
pub struct RolloutTargets(BTreeMap<String, Vec<(Expected, Assigned)>>);

impl RolloutTargets {
    pub fn of(fleet_plan: &FleetPlan) -> RolloutTargets {
        let expected = |uid: &str, node: &String, assigned: &Assigned| Expected {
            node: node.as_str().into(),
            plan: fleet_plan.hash_of(node).unwrap_or_default(),
            generation: assigned.generation,
            withheld: fleet_plan
                .degraded
                .get(node)
                .and_then(|degraded: &DegradedPlan| degraded.of_policy(uid))
                .map(Box::new),
        };
        let mut targets = BTreeMap::new();
        for (uid, nodes) in &fleet_plan.snapshot.rolling {
            let nodes =
                nodes.iter().map(|(node, assigned)| (expected(uid, node, assigned), assigned.clone()));
            targets.insert(uid.clone(), nodes.collect());
        }
        RolloutTargets(targets)
    }

    /// Returns the state of each node in each rollout, by filter uid.
    pub fn observations(
        &self,
        registry: &NodeRegistry,
        now: Monotonic,
    ) -> BTreeMap<String, Vec<NodeObservation<'_>>> {
        let mut all_reports = BTreeMap::new();
        for (uid, targets) in &self.0 {
            let mut reports = Reports::new();
            for (expected, assigned) in targets {
                let Some(node) = registry.nodes().get(&*expected.node) else { continue };
                // This node may have applied the version earlier than the rest of its wave.
                let newest = assigned.newest.map(|newest| {
                    let earliest = newest.held.into_iter().chain(programmed_since(uid, expected, node)).min();
                    Newest { held: earliest, ..newest }
                });
                reports.push((observe(uid, expected, assigned, node, now), newest));
            }
            all_reports.insert(uid.as_str(), reports);
        }

        let mut all_observations = attribute_rejections(all_reports);
        // Both maps have the same keys.
        for (observations, targets) in all_observations.values_mut().zip(self.0.values()) {
            remove_down_nodes(observations, targets);
        }
        all_observations
    }
}

/// Removes the nodes that are down for another reason than this version. If no node would remain, the rollout waits for them.
fn remove_down_nodes(observations: &mut Vec<NodeObservation>, nodes: &[(Expected, Assigned)]) {
    let excused = nodes.iter().filter(|(_, assigned)| assigned.is_excused);
    let excused = BTreeSet::from_iter(excused.map(|(expected, _)| &*expected.node));
    // `Unreachable(None)` means that this version cannot have made the node unreachable.
    let is_relevant =
        |node: &NodeObservation| node.state != NodePhase::Unreachable(None) || !excused.contains(node.name);
    if observations.iter().any(is_relevant) {
        observations.retain(is_relevant);
    }
}

/// Each node's observation, with the rollout's details if the newest version is assigned to the node.
type Reports<'a> = Vec<(NodeObservation<'a>, Option<Newest>)>;

/// By node, the new versions that may have caused it to reject its plan, each with its uid.
type Suspects<'a> = BTreeMap<&'a str, Vec<(&'a str, Newest)>>;

/// Attributes a node's rejection to as few of its new versions as possible. The other versions wait. An unreachable node is
/// treated in the same way.
fn attribute_rejections<'a>(all: BTreeMap<&str, Reports<'a>>) -> BTreeMap<String, Vec<NodeObservation<'a>>> {
    let suspects = suspects_by_node(&all);
    let last_applied = unreachable::last_applied(&all);

    let mut attributed = BTreeMap::new();
    for (uid, reports) in all {
        let mut observations = Vec::with_capacity(reports.len());
        for (observation, newest) in reports {
            let may_be_cause =
                newest.is_some_and(|newest| unreachable::may_be_cause(&observation, &newest, &last_applied));
            let state = match observation.state {
                NodePhase::Unreachable(last_contact) if may_be_cause => NodePhase::Unreachable(last_contact),
                NodePhase::Unreachable(_) => NodePhase::Unreachable(None),
                state => attribute(uid, state, suspects.get(observation.name).map_or(&[], Vec::as_slice)),
            };
            observations.push(NodeObservation { state, ..observation });
        }
        attributed.insert(uid.to_owned(), observations);
    }
    attributed
}

/// Returns the suspects for each node that has rejected its plan.
///
/// A version is a suspect only if more nodes have rejected their plan than its rollout tolerates.
fn suspects_by_node<'a>(all: &BTreeMap<&'a str, Reports<'a>>) -> Suspects<'a> {
    let mut suspects = Suspects::new();
    for (uid, reports) in all {
        let reached = reports.iter().filter_map(|(observation, newest)| Some((observation, (*newest)?)));
        let rejecting =
            reached.filter(|(observation, _)| matches!(observation.state, NodePhase::Rejected(_)));
        let rejections = rejecting.clone().count();
        for (observation, newest) in rejecting {
            if rejections > newest.max_rejects {
                suspects.entry(observation.name).or_default().push((*uid, newest));
            }
        }
    }
    suspects
}

/// Whether `version` was enforced on all nodes that it had reached before the wave of `other` began.
fn was_there_before(version: &Newest, other: &Newest) -> bool {
    version.held.is_some_and(|held_since| held_since < other.since)
}

/// Returns the node's phase for a version, given all suspects for the node's rejection.
fn attribute(uid: &str, reported: NodePhase, suspects: &[(&str, Newest)]) -> NodePhase {
    let Some((_, version)) = suspects.iter().find(|(suspect, _)| *suspect == uid) else { return reported };
    let is_other_cause =
        |(other_uid, other): &(&str, Newest)| *other_uid != uid && !was_there_before(other, version);
    match reported {
        NodePhase::Rejected(_) if !is_blamed(uid, suspects) => NodePhase::Pending,
        NodePhase::Rejected(reason) if suspects.iter().any(is_other_cause) => {
            NodePhase::RejectedWithOthers(reason)
        }
        other => other,
    }
}

/// The rank of a suspect. The greatest is blamed, and the fields are compared in this order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Suspicion<'a> {
    /// A version whose wave is complete has already been enforced.
    has_incomplete_wave: bool,
    /// A retried version gets no third attempt, so the others are blamed before it.
    is_first_attempt: bool,
    /// The later version is blamed.
    wave_started_at: Monotonic,
    /// Breaks ties.
    uid: &'a str,
}

/// Whether the filter with this uid is blamed for a node's rejection.
///
/// The most suspicious version that can be rolled back is blamed. The node's result without it then narrows down the cause.
/// A version that began after a halted one is not blamed. If that leaves none, all versions without automatic rollback are blamed.
fn is_blamed(uid: &str, suspects: &[(&str, Newest)]) -> bool {
    let follows_halted_version =
        |version: &Newest| suspects.iter().any(|(_, other)| other.halted && other.since < version.since);
    let removable =
        suspects.iter().filter(|(_, version)| version.goes_back && !follows_halted_version(version));
    let suspicions = removable.map(|&(uid, version)| Suspicion {
        has_incomplete_wave: version.held.is_none(),
        is_first_attempt: !version.again,
        wave_started_at: version.since,
        uid,
    });
    match suspicions.max() {
        Some(blamed) => blamed.uid == uid,
        None => suspects.iter().any(|(suspect, newest)| *suspect == uid && !newest.goes_back),
    }
}

/// Returns the current rollout information for an object's status.
pub fn info(
    entry: &IndexEntry,
    observations: &[NodeObservation],
    awaits_other_rollout: bool,
    counts: &NodeCounts,
    now: Monotonic,
) -> Option<RolloutInfo> {
    let rolling: &RolloutState = entry.rollout.as_ref()?;
    let mut summary = rolling.summary(&entry.uid, observations, awaits_other_rollout, now);
    if summary.phase == Phase::Done {
        summary.updated = (counts.programmed as usize, counts.desired as usize);
    }
    Some(RolloutInfo {
        generation: rolling.target,
        hash: entry.target_hash(),
        summary,
        command_error: entry.commands().find_map(Result::err),
        max_unreachable: rolling.max_unreachable(),
    })
}

#[cfg(test)]
mod tests;
