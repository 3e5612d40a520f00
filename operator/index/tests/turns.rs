//! Tests concurrent rollouts of several filters.

use std::sync::Arc;

use serde_json::json;
use sluice_crds::Kind;
use sluice_index::rollout::{NodeObservation, NodePhase};
use sluice_index::{Desired, Index, Monotonic, Node, Object, ObjectKey};

const NODES: [&str; 7] = ["n1", "n2", "n3", "n4", "n5", "n6", "n7"];
const FILTERS: [&str; 3] = ["a", "b", "c"];

/// Starts three rollouts. Each has a first wave of three nodes and the given hold.
fn begin(holds: [&str; 3]) -> Index {
    let mut index = Index::default();
    NODES.iter().for_each(|name| _ = index.set_node(name, Node::default()));
    let objects = FILTERS.into_iter().zip(holds).map(|(name, hold)| {
        let filter = json!({
            "apiVersion": "sluice.dev/v1alpha1", "kind": "XdpFilter",
            "metadata": {"name": name, "uid": name, "generation": 1},
            "spec": {
                "interfaces": {"names": ["eth0"]},
                "rules": [{"name": "bad", "action": "Drop", "match": {"protocols": ["UDP"]}}],
                "rollout": {"steps": [{"nodes": "3", "hold": hold}]},
            },
        });
        let filter = serde_json::from_value(filter).expect("a filter");
        (ObjectKey::new(Kind::XdpFilter, "", name), Arc::new(Object::Filter(filter)))
    });
    index.update(Arc::new(Desired { synced: true, objects: objects.collect(), ..Desired::default() }));
    index.begin_rollouts(Monotonic(0));
    index
}

/// Reports one state per filter from its updated nodes. Returns the number of nodes that are then assigned each filter.
fn say(index: &mut Index, now: i64, words: [NodePhase; 3]) -> [usize; 3] {
    let rollout_state = index.snapshot().rolling;
    let reports = FILTERS.into_iter().zip(words).map(|(uid, state)| {
        let seen = rollout_state.get(uid).into_iter().flatten().map(|(name, assigned)| {
            let state = if assigned.newest.is_some() { state.clone() } else { NodePhase::Programmed };
            NodeObservation { name, canary: false, state, packets: None, ns_per_packet: None }
        });
        (uid.to_owned(), seen.collect())
    });
    index.observe_rollouts(&reports.collect(), Monotonic(now));
    let rollout_state = index.snapshot().rolling;
    FILTERS.map(|uid| rollout_state[uid].values().filter(|assigned| assigned.newest.is_some()).count())
}

fn refuses() -> NodePhase {
    NodePhase::RejectedWithOthers("no".to_owned())
}

/// Retrying one version at a time shows which of them the nodes reject.
#[test]
fn jointly_rejected_version_is_retried_after_nodes_report_on_the_others() {
    let mut index = begin(["1h"; 3]);
    assert_eq!(say(&mut index, 1_000, [NodePhase::Pending, refuses(), NodePhase::Programmed]), [3, 0, 3]);
    assert_eq!(
        say(&mut index, 2_000, [NodePhase::Pending, NodePhase::Programmed, NodePhase::Programmed]),
        [3, 0, 3]
    );
    let one_by_one = "its hold begins, and one thing comes after the other";
    assert_eq!(
        say(&mut index, 3_000, [NodePhase::Programmed, NodePhase::Programmed, NodePhase::Programmed]),
        [3, 0, 3],
        "{one_by_one}"
    );
    assert_eq!(
        say(&mut index, 4_000, [NodePhase::Programmed, NodePhase::Programmed, NodePhase::Programmed]),
        [3, 3, 3]
    );
}

#[test]
fn only_retried_rollouts_wait_for_other_rollouts() {
    let mut index = begin(["1h", "1h", "1ms"]);
    assert_eq!(say(&mut index, 1_000, [NodePhase::Pending, refuses(), NodePhase::Programmed]), [3, 0, 3]);
    assert_eq!(
        say(&mut index, 2_000, [NodePhase::Pending, NodePhase::Programmed, NodePhase::Programmed]),
        [3, 0, 7]
    );
}

/// If two retries started together, nodes would reject them together again, and the valid version would be rolled back.
#[test]
fn retries_start_one_minute_apart_if_nodes_never_report() {
    let mut index = begin(["1h"; 3]);
    let pending = || [NodePhase::Pending, NodePhase::Pending, NodePhase::Pending];
    assert_eq!(say(&mut index, 1_000, [refuses(), NodePhase::Pending, NodePhase::Pending]), [0, 3, 3]);
    assert_eq!(say(&mut index, 2_000, [NodePhase::Pending, refuses(), NodePhase::Pending]), [0, 0, 3]);
    for (now, expected) in [
        (61_999, [0, 0, 3]),
        (62_000, [3, 0, 3]),
        (62_001, [3, 0, 3]),
        (121_999, [3, 0, 3]),
        (122_000, [3, 3, 3]),
    ] {
        assert_eq!(say(&mut index, now, pending()), expected, "{now}");
    }
}

/// On an idle fleet, only this deadline wakes the reconciler.
#[test]
fn overdue_wave_does_not_hide_later_deadlines() {
    let mut index = begin(["1s", "10s", "1h"]);
    say(&mut index, 0, [NodePhase::Programmed, NodePhase::Programmed, NodePhase::Programmed]);
    let a_minute = "whoever is tried again waits no longer";
    for (now, next, why) in
        [(999, 1_000, "a"), (1_000, 10_000, "b"), (10_000, 60_000, a_minute), (60_000, 3_600_000, "c")]
    {
        assert_eq!(index.next_wave(Monotonic(now)), Some(Monotonic(next)), "{why}");
    }
    assert_eq!(index.next_wave(Monotonic(3_600_000)), None);
}
