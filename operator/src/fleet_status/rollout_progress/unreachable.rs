//! Identifies the filter versions that may have made a node unreachable.
//!
//! All suspected versions are rolled back. None is retried, because a retry could cut the node off again.

use std::collections::{BTreeMap, BTreeSet};

use sluice_index::Newest;
use sluice_index::rollout::{NodeObservation, NodePhase};

use super::Reports;

/// By node that fell silent, when the last version before that came to it, in Unix milliseconds.
pub fn last_applied<'a>(all: &BTreeMap<&str, Reports<'a>>) -> BTreeMap<&'a str, i64> {
    let mut nodes = BTreeMap::new();
    for (seen, newest) in all.values().flatten() {
        if let Some(at) = newest.and_then(|newest| applied_at(seen, &newest)) {
            let last = nodes.entry(seen.name).or_insert(at);
            *last = at.max(*last);
        }
    }
    nodes
}

/// Whether a version may be why a node fell silent. One that was in force there when the last one came is not.
pub fn may_be_cause(seen: &NodeObservation, newest: &Newest, last_came: &BTreeMap<&str, i64>) -> bool {
    let was_there_before = newest.held.zip(last_came.get(seen.name)).is_some_and(|(held, last)| held < *last);
    applied_at(seen, newest).is_some() && !was_there_before
}

/// When a version came to a node that fell silent after that.
fn applied_at(seen: &NodeObservation, newest: &Newest) -> Option<i64> {
    let NodePhase::Unreachable(Some(last)) = seen.state else { return None };
    // Its wave may have begun later: other nodes were drawn in.
    let at = newest.held.map_or(newest.since, |entry| entry.min(newest.since));
    (at <= last).then_some(at)
}

/// By node that is silent, uids of what that is held against. It has to be kept: once such a version has gone on or back, or there is
/// a newer one, nothing else tells that the others are not to blame.
pub fn cut_off<'a>(seen: &BTreeMap<String, Vec<NodeObservation<'a>>>) -> BTreeMap<&'a str, BTreeSet<String>> {
    let mut nodes = BTreeMap::<_, BTreeSet<_>>::new();
    for (uid, said) in seen {
        for seen in said.iter().filter(|seen| matches!(seen.state, NodePhase::Unreachable(Some(_)))) {
            nodes.entry(seen.name).or_default().insert(uid.clone());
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

    /// The node says at these moments that it has a policy, too, and is cut off at 25,000.
    fn heard(said: &[(&str, i64)]) -> NodeRegistry {
        let mut registry = NodeRegistry::default();
        registry.connected(NODE, &Hello::default(), 0);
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
            registry.verdicts(NODE, &Verdicts { resources: vec![plan], ..Verdicts::default() }, *at);
        }
        registry.disconnected(NODE, 25_000);
        registry
    }

    /// Of a wave that began then, and has held since then.
    fn newest(since: i64, entry: Option<i64>) -> Newest {
        Newest { since, again: false, goes_back: true, halted: false, held: entry, max_rejects: 0 }
    }

    fn due(versions: &[(&str, Newest)]) -> RolloutTargets {
        let due = versions.iter().map(|(uid, newest)| {
            let expected = Expected {
                node: NODE.into(),
                plan: Hash::of(b"next"),
                generation: Some(2),
                ..Expected::default()
            };
            let assigned = Assigned { generation: Some(2), canary: false, newest: Some(*newest) };
            ((*uid).to_owned(), vec![(expected, assigned)])
        });
        RolloutTargets(due.collect())
    }

    /// What the silence is held against at 31,000, in one word.
    fn blamed(registry: &NodeRegistry, versions: &[(&str, Newest)]) -> String {
        let due = due(versions);
        cut_off(&due.observations(registry, 31_000)).into_values().flatten().collect()
    }

    #[test]
    fn silence_is_held_against_what_came_when_the_others_were_in_force() {
        let b = ("b", newest(20_000, None));
        let cases = [
            ("a held", vec![], vec![("a", newest(9_000, Some(10_000))), b], "b"),
            ("a was paused", vec![("a", 10_000)], vec![("a", newest(9_000, None)), b], "b"),
            (
                "a is in a later wave, and b was in force before that",
                vec![("a", 10_000), ("b", 21_000)],
                vec![("a", newest(22_000, None)), b],
                "b",
            ),
            ("they came together", vec![], vec![("a", newest(20_000, None)), b], "ab"),
            (
                "b came too late",
                vec![("a", 10_000)],
                vec![("a", newest(9_000, None)), ("b", newest(26_000, None))],
                "a",
            ),
            ("a came by a clock that was ahead", vec![], vec![("a", newest(24_000, Some(10_000)))], "a"),
        ];
        for (why, said, versions, expected) in cases {
            assert_eq!(blamed(&heard(&said), &versions), expected, "{why}");
        }
    }

    #[test]
    fn what_was_not_to_blame_is_not_later() {
        let (a, b) = (("a", newest(9_000, None)), ("b", newest(20_000, None)));
        let mut registry = heard(&[("a", 10_000)]);
        let both = due(&[a, b]);
        let seen = both.observations(&registry, 31_000);
        cut_off(&seen).into_iter().for_each(|(node, by)| registry.cut_off(node, by));
        assert_eq!(blamed(&registry, &[a, b]), "b");
        assert_eq!(blamed(&registry, &[a]), "", "b is on all nodes, or goes out anew");
        registry.connected(NODE, &Hello::default(), 25_500);
        registry.disconnected(NODE, 25_500);
        assert_eq!(blamed(&registry, &[a]), "a", "it was back");
    }
}
