//! Tests of the attribution of a rejected plan to one of several concurrent rollouts.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::json;
use sluice_crds::Kind;
use sluice_index::{Desired, Index, Node, Object, ObjectKey, Snapshot};
use sluice_plan::Hash;
use sluice_proto::PLAN;
use sluice_proto::v1::{Hello, PolicyVerdict, ResourceVerdict, VerdictStage, Verdicts};

use super::*;

fn back(since: Monotonic) -> Newest {
    Newest { since, again: false, goes_back: true, halted: false, held: None, max_rejects: 0 }
}

fn held(since: Monotonic) -> Newest {
    Newest { held: Some(since), ..back(since) }
}

fn again(since: Monotonic) -> Newest {
    Newest { again: true, ..back(since) }
}

fn stays(since: Monotonic) -> Newest {
    Newest { goes_back: false, ..back(since) }
}

fn halted(since: Monotonic) -> Newest {
    Newest { halted: true, ..stays(since) }
}

#[test]
fn a_rejection_is_attributed_to_as_few_versions_as_possible() {
    // The expected result for a and for b: blamed (!), ambiguous (?) or pending (-).
    let cases = [
        ("the latest that can be rolled back", vec![back(Monotonic(1)), back(Monotonic(2))], "-?"),
        ("one of two that began together", vec![back(Monotonic(1)), back(Monotonic(1))], "-?"),
        ("not one without automatic rollback", vec![back(Monotonic(1)), stays(Monotonic(2))], "?-"),
        (
            "not a removal or a halted one that began with it",
            vec![back(Monotonic(1)), halted(Monotonic(1))],
            "?-",
        ),
        (
            "the one that was halted before the other began",
            vec![halted(Monotonic(1)), back(Monotonic(2))],
            "?-",
        ),
        ("all, if none can be rolled back", vec![stays(Monotonic(1)), halted(Monotonic(2))], "??"),
        (
            "not one that was enforced before the other began",
            vec![back(Monotonic(2)), held(Monotonic(1))],
            "!-",
        ),
        (
            "not one that was enforced later, but that is ambiguous",
            vec![back(Monotonic(1)), held(Monotonic(2))],
            "?-",
        ),
        ("the latest, if all were enforced", vec![held(Monotonic(1)), held(Monotonic(2))], "-!"),
        (
            "not a retried one, if another can still be retried",
            vec![again(Monotonic(2)), back(Monotonic(1))],
            "-?",
        ),
        (
            "a retried one, if the other was enforced before",
            vec![again(Monotonic(2)), held(Monotonic(1))],
            "!-",
        ),
        ("the latest, if all were retried", vec![again(Monotonic(1)), again(Monotonic(2))], "-?"),
        ("the only one", vec![back(Monotonic(1))], "!"),
    ];
    for (why, versions, expected) in cases {
        let suspects: Vec<(&str, Newest)> = ["a", "b"].into_iter().zip(versions).collect();
        let found = suspects.iter().map(|(uid, _)| {
            match attribute(uid, NodePhase::Rejected(String::new()), &suspects) {
                NodePhase::Rejected(_) => '!',
                NodePhase::RejectedWithOthers(_) => '?',
                _ => '-',
            }
        });
        assert_eq!(found.collect::<String>(), expected, "{why}");
    }
}

/// For example, the interface does not support the attach mode that one of the policies requests.
#[test]
fn a_rejection_of_all_policies_on_an_interface_is_attributed_to_the_newest() {
    let plan = Hash::of(b"plan");
    let rejected = |uid: &str| PolicyVerdict {
        uid: uid.to_owned(),
        generation: 2,
        stage: VerdictStage::Rejected.into(),
        reason: "NativeRefused".to_owned(),
        ..PolicyVerdict::default()
    };
    let verdict = ResourceVerdict {
        key: PLAN.to_owned(),
        hash: plan.0.to_vec(),
        stage: VerdictStage::Programmed.into(),
        policies: ["a", "b"].map(rejected).to_vec(),
        ..ResourceVerdict::default()
    };
    let mut registry = NodeRegistry::default();
    registry.connected("edge-1", &Hello::default(), Monotonic(0));
    registry.verdicts("edge-1", &Verdicts { resources: vec![verdict], ..Verdicts::default() }, Monotonic(0));
    let words = |plan: Hash, versions: [Newest; 2]| {
        let due = |newest| {
            let expected =
                Expected { node: "edge-1".into(), plan, generation: Some(2), ..Expected::default() };
            vec![(expected, Assigned { generation: Some(2), newest: Some(newest), ..Assigned::default() })]
        };
        let due =
            RolloutTargets(["a".to_owned(), "b".to_owned()].into_iter().zip(versions.map(due)).collect());
        due.observations(&registry, Monotonic(1))
            .into_values()
            .map(|seen| seen[0].state.clone())
            .collect::<Vec<_>>()
    };
    let refuses = NodePhase::Rejected("NativeRefused: ".to_owned());
    assert_eq!(words(plan, [held(Monotonic(1)), back(Monotonic(2))]), [NodePhase::Pending, refuses.clone()]);
    let next = Hash::of(b"without b");
    assert_eq!(
        words(next, [held(Monotonic(1)), back(Monotonic(2))]),
        [NodePhase::Pending, NodePhase::Pending],
        "it was another plan"
    );
    let bears = Newest { max_rejects: 1, ..back(Monotonic(3)) };
    assert_eq!(
        words(plan, [back(Monotonic(2)), bears]),
        [refuses.clone(), refuses],
        "b tolerates a rejection"
    );
}

const NODES: [&str; 4] = ["edge-1", "edge-2", "edge-3", "edge-4"];
const FILTERS: [&str; 4] = ["a", "b", "c", "d"];

fn desired() -> Arc<Desired> {
    let object = |name: &str| {
        let filter = json!({
            "apiVersion": "sluice.dev/v1alpha1", "kind": "XdpFilter",
            "metadata": {"name": name, "uid": name, "generation": 1},
            "spec": {
                "interfaces": {"names": ["eth0"]},
                "rules": [{"name": "bad", "action": "Drop", "match": {"protocols": ["UDP"]}}],
                "rollout": {"steps": [{"nodes": "50%"}]},
            },
        });
        let filter = serde_json::from_value(filter).expect("a filter");
        (ObjectKey::new(Kind::XdpFilter, "", name), Arc::new(Object::Filter(filter)))
    };
    Arc::new(Desired { synced: true, objects: FILTERS.map(object).into(), ..Desired::default() })
}

/// Returns the uids of the filters that are assigned to a node.
fn plan_of(snapshot: &Snapshot, node: &str) -> BTreeSet<String> {
    let class = &snapshot.classes[&snapshot.node_class[node]];
    class.filters.iter().map(|filter| filter.object.uid.clone()).collect()
}

/// Returns the final phases of rollouts that begin together, if nodes reject every plan with a `bad` filter. The first node
/// answers at once, and each of the others takes longer.
fn phases(bad: &BTreeSet<&str>) -> Vec<Phase> {
    let mut index = Index::default();
    NODES.iter().for_each(|node| _ = index.set_node(node, Node::default()));
    index.update(desired());
    let (mut in_force, mut answered) = (BTreeMap::new(), BTreeMap::new());
    for turn in 1..400 {
        index.begin_rollouts(Monotonic(turn * 100));
        let snapshot = index.snapshot();
        index.set_active([], snapshot.filters.iter().map(AsRef::as_ref));
        for (_, node) in (1_i64..).zip(NODES).filter(|(capabilities, _)| turn % capabilities == 0) {
            let plan = plan_of(&snapshot, node);
            if !plan.iter().any(|uid| bad.contains(uid.as_str())) {
                in_force.insert(node, plan.clone());
            }
            answered.insert(node, plan);
        }
        let word = |uid: &str, node: &str, is_reached: bool| {
            let has_it = in_force.get(node).is_some_and(|plan| plan.contains(uid));
            if has_it == is_reached {
                NodePhase::Programmed
            } else if answered.get(node) == Some(&plan_of(&snapshot, node)) {
                NodePhase::Rejected("no".to_owned())
            } else {
                NodePhase::Pending
            }
        };
        let all = snapshot.rolling.iter().map(|(uid, nodes)| {
            let said = nodes.iter().map(|(name, assigned)| {
                let word = word(uid, name, assigned.newest.is_some());
                let seen =
                    NodeObservation { name, canary: false, state: word, packets: None, ns_per_packet: None };
                (seen, assigned.newest)
            });
            (uid.as_str(), said.collect())
        });
        index.observe_rollouts(&attribute_rejections(all.collect()), Monotonic(turn * 100));
    }
    let rolling = index.state().entries.values().filter_map(|entry| entry.rollout.as_ref());
    rolling.map(|rolling| rolling.progress.phase.clone()).collect()
}

#[test]
fn concurrent_rollouts_roll_back_only_the_rejected_filters() {
    for chosen in 0..1 << FILTERS.len() {
        let is_bad = |at: usize| (chosen >> at) & 1 == 1;
        let bad = (0..FILTERS.len()).filter(|at| is_bad(*at)).map(|at| FILTERS[at]).collect();
        for (at, phase) in phases(&bad).into_iter().enumerate() {
            let is_as_it_should = match phase {
                Phase::RolledBack(Some(_)) => is_bad(at),
                Phase::Done => !is_bad(at),
                _ => false,
            };
            assert!(is_as_it_should, "{bad:?}: {} {phase:?}", FILTERS[at]);
        }
    }
}

#[test]
fn a_rollout_ignores_a_down_node_unless_it_is_to_blame_or_no_other_is_left() {
    use NodePhase::{Pending, Unreachable};
    let nodes = ["a", "b"].map(|name| {
        (
            Expected { node: name.into(), ..Expected::default() },
            Assigned { is_excused: true, ..Assigned::default() },
        )
    });
    for (states, left) in [
        ([Pending, Unreachable(None)], 1),
        ([Pending, Unreachable(Some(Monotonic(5)))], 2),
        ([Unreachable(None), Unreachable(None)], 2),
    ] {
        let observe = |(name, state)| NodeObservation {
            name,
            canary: false,
            state,
            packets: None,
            ns_per_packet: None,
        };
        let mut seen = Vec::from_iter(["a", "b"].into_iter().zip(states).map(observe));
        remove_down_nodes(&mut seen, &nodes);
        assert_eq!(seen.len(), left, "{seen:?}");
    }
}
