//! Identifies the filter versions that may have made a node unreachable.
//!
//! All suspected versions are rolled back. None is retried, because a retry could cut the node off again.

use std::collections::{BTreeMap, BTreeSet};

use sluice_index::rollout::{NodeObservation, NodePhase};
use sluice_index::{Monotonic, Newest};

use super::Reports;

/// Returns when each unreachable node last got a new version before it lost contact, in Unix milliseconds.
pub fn last_applied<'a>(all: &BTreeMap<&str, Reports<'a>>) -> BTreeMap<&'a str, Monotonic> {
    let mut nodes = BTreeMap::new();
    for (observation, newest) in all.values().flatten() {
        if let Some(at) = newest.and_then(|newest| applied_at(observation, &newest)) {
            let last = nodes.entry(observation.name).or_insert(at);
            *last = at.max(*last);
        }
    }
    nodes
}

/// Whether a version may have made the node unreachable. A version that was already enforced when the last one arrived is excluded.
pub fn may_be_cause(
    observation: &NodeObservation,
    newest: &Newest,
    last_applied: &BTreeMap<&str, Monotonic>,
) -> bool {
    let was_there_before =
        newest.held.zip(last_applied.get(observation.name)).is_some_and(|(held, last)| held < *last);
    applied_at(observation, newest).is_some() && !was_there_before
}

/// Returns when the version reached the node, if the node became unreachable afterwards.
fn applied_at(observation: &NodeObservation, newest: &Newest) -> Option<Monotonic> {
    let NodePhase::Unreachable(Some(last)) = observation.state else { return None };
    // The current wave may have begun later, when the rollout added other nodes.
    let at = newest.held.map_or(newest.since, |held_since| held_since.min(newest.since));
    (at <= last).then_some(at)
}

/// Returns the uids of the filters that are blamed for each unreachable node. The caller must retain them: once such a
/// version completes, is rolled back or is superseded, nothing else shows that the other filters are not the cause.
pub fn cut_off<'a>(all: &BTreeMap<String, Vec<NodeObservation<'a>>>) -> BTreeMap<&'a str, BTreeSet<String>> {
    let mut nodes = BTreeMap::<_, BTreeSet<_>>::new();
    for (uid, observations) in all {
        for node in observations.iter().filter(|node| matches!(node.state, NodePhase::Unreachable(Some(_)))) {
            nodes.entry(node.name).or_default().insert(uid.clone());
        }
    }
    nodes
}

#[cfg(test)]
mod tests {
    use sluice_index::Assigned;
    use sluice_plan::Hash;
    use sluice_proto::PLAN;
    use sluice_proto::v1::{Hello, PolicyVerdict, ResourceVerdict, VerdictStage, Verdicts};
    use sluice_status::{Expected, NodeRegistry};

    use super::*;
    use crate::fleet_status::rollout_progress::RolloutTargets;

    const NODE: &str = "edge-1";

    /// The node reports one more policy at each of these times, and disconnects at 25,000 ms.
    fn heard(said: &[(&str, i64)]) -> NodeRegistry {
        let mut registry = NodeRegistry::default();
        registry.connected(NODE, &Hello::default(), Monotonic(0));
        let has = |(uid, _): &(&str, i64)| PolicyVerdict {
            uid: (*uid).to_owned(),
            generation: 2,
            stage: VerdictStage::Programmed.into(),
            ..PolicyVerdict::default()
        };
        for (index, (_, at)) in said.iter().enumerate() {
            let plan = ResourceVerdict {
                key: PLAN.to_owned(),
                hash: Hash::of(b"plan").0.to_vec(),
                stage: VerdictStage::Programmed.into(),
                policies: said[..=index].iter().map(has).collect(),
                ..ResourceVerdict::default()
            };
            registry.verdicts(
                NODE,
                &Verdicts { resources: vec![plan], ..Verdicts::default() },
                Monotonic(*at),
            );
        }
        registry.disconnected(NODE, Monotonic(25_000));
        registry
    }

    /// Returns a version whose wave began at `since`, and whose hold began at `entry`.
    fn newest(since: Monotonic, entry: Option<i64>) -> Newest {
        Newest {
            since,
            again: false,
            goes_back: true,
            halted: false,
            held: entry.map(Monotonic),
            max_rejects: 0,
        }
    }

    fn due(versions: &[(&str, Newest)]) -> RolloutTargets {
        let due = versions.iter().map(|(uid, newest)| {
            let expected = Expected {
                node: NODE.into(),
                plan: Hash::of(b"next"),
                generation: Some(2),
                ..Expected::default()
            };
            let assigned = Assigned { generation: Some(2), newest: Some(*newest), ..Assigned::default() };
            ((*uid).to_owned(), vec![(expected, assigned)])
        });
        RolloutTargets(due.collect())
    }

    /// Returns the concatenated uids of the filters that are blamed at 31,000 ms.
    fn blamed(registry: &NodeRegistry, versions: &[(&str, Newest)]) -> String {
        let due = due(versions);
        cut_off(&due.observations(registry, Monotonic(31_000))).into_values().flatten().collect()
    }

    #[test]
    fn an_unreachable_node_is_attributed_to_its_latest_versions() {
        let b = ("b", newest(Monotonic(20_000), None));
        let cases = [
            ("a held", vec![], vec![("a", newest(Monotonic(9_000), Some(10_000))), b], "b"),
            ("a was paused", vec![("a", 10_000)], vec![("a", newest(Monotonic(9_000), None)), b], "b"),
            (
                "a is in a later wave, and b was enforced before that",
                vec![("a", 10_000), ("b", 21_000)],
                vec![("a", newest(Monotonic(22_000), None)), b],
                "b",
            ),
            ("they came together", vec![], vec![("a", newest(Monotonic(20_000), None)), b], "ab"),
            (
                "b came too late",
                vec![("a", 10_000)],
                vec![("a", newest(Monotonic(9_000), None)), ("b", newest(Monotonic(26_000), None))],
                "a",
            ),
            (
                "a began on a clock that was ahead",
                vec![],
                vec![("a", newest(Monotonic(24_000), Some(10_000)))],
                "a",
            ),
        ];
        for (why, said, versions, expected) in cases {
            assert_eq!(blamed(&heard(&said), &versions), expected, "{why}");
        }
    }

    #[test]
    fn a_cleared_version_is_not_blamed_later() {
        let a = ("a", newest(Monotonic(9_000), None));
        let b = ("b", newest(Monotonic(20_000), None));
        let mut registry = heard(&[("a", 10_000)]);
        let both = due(&[a, b]);
        let seen = both.observations(&registry, Monotonic(31_000));
        cut_off(&seen).into_iter().for_each(|(node, by)| registry.cut_off(node, by));
        assert_eq!(blamed(&registry, &[a, b]), "b");
        assert_eq!(blamed(&registry, &[a]), "", "b has completed or was superseded");
        registry.connected(NODE, &Hello::default(), Monotonic(25_500));
        registry.disconnected(NODE, Monotonic(25_500));
        assert_eq!(blamed(&registry, &[a]), "a", "the node reconnected");
    }
}
