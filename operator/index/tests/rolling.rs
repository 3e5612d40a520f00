//! Tests which nodes are assigned which version of a filter during a rollout.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};
use sluice_crds::Kind;
use sluice_index::rollout::{ANNOTATION, NodeObservation, NodePhase, Phase, STOP_ANNOTATION};
use sluice_index::{Desired, Index, Monotonic, Node, Object, ObjectKey};

const UID: &str = "uid-of-edge";

struct World {
    index: Index,
    now: i64,
}

/// A filter that drops a port.
fn filter(port: u16, generation: i64) -> Value {
    json!({
        "apiVersion": "sluice.dev/v1alpha1", "kind": "XdpFilter",
        "metadata": {"name": "edge", "uid": UID, "generation": generation},
        "spec": {
            "interfaces": {"names": ["eth0"]},
            "rules": [{"name": "bad", "action": "Drop",
                "match": {"protocols": ["UDP"], "destinationPorts": [port.to_string()]}}],
            "rollout": {"steps": [{"nodes": "30%", "hold": "1h"}]},
        },
    })
}

fn named(name: &str, port: u16) -> Value {
    let mut filter = filter(port, 1);
    (filter["metadata"]["name"], filter["metadata"]["uid"]) = (json!(name), json!(name));
    filter
}

impl World {
    fn new() -> World {
        let mut index = Index::default();
        for name in ["a", "b", "c", "d", "e", "f", "g"] {
            index.set_node(name, Node::default());
        }
        World { index, now: 0 }
    }

    fn save(&mut self, filters: impl IntoIterator<Item = Value>) {
        self.update(filters);
        self.plan();
    }

    fn update(&mut self, filters: impl IntoIterator<Item = Value>) {
        let objects = filters.into_iter().map(|value| {
            let name = value["metadata"]["name"].as_str().expect("a name");
            let key = ObjectKey::new(Kind::XdpFilter, "", name);
            (key, Arc::new(Object::Filter(serde_json::from_value(value).expect("a filter"))))
        });
        self.index.update(Arc::new(Desired {
            synced: true,
            objects: objects.collect(),
            ..Desired::default()
        }));
    }

    /// Plans as the reconciler does, then restores the index as a new leader would.
    fn plan(&mut self) {
        self.index.begin_rollouts(Monotonic(self.now));
        let snapshot = self.index.snapshot();
        self.index.set_active([], snapshot.filters.iter().chain(&snapshot.expired).map(AsRef::as_ref));
        self.index = Index::restore(self.index.state().clone());
        self.index.begin_rollouts(Monotonic(self.now));
    }

    /// Reports that every node has programmed its assigned version, and lets the hold elapse.
    fn all_have_it(&mut self) {
        for _ in 0..2 {
            self.now += 3_600_000;
            let snapshot = self.index.snapshot();
            let nodes = snapshot.rolling.get(UID).into_iter().flatten();
            let seen = nodes.map(|(name, assigned)| NodeObservation {
                name,
                canary: assigned.canary,
                state: NodePhase::Programmed,
                packets: None,
                ns_per_packet: None,
            });
            let seen: BTreeMap<String, Vec<NodeObservation>> = [(UID.to_owned(), seen.collect())].into();
            self.index.observe_rollouts(&seen, Monotonic(self.now));
        }
        self.plan();
    }

    /// Returns the number of nodes that are assigned each generation.
    fn counts(&self) -> BTreeMap<i64, usize> {
        let mut counts = BTreeMap::new();
        for class in self.index.snapshot().classes.values() {
            for filter in &class.filters {
                *counts.entry(filter.object.generation).or_default() += class.nodes.len();
            }
        }
        counts
    }

    fn spread(&mut self) {
        self.all_have_it();
        self.all_have_it();
    }
}

#[test]
fn edit_during_a_rollout_restarts_from_the_last_complete_version() {
    let mut world = World::new();
    world.save([filter(1, 1)]);
    assert_eq!(world.counts(), [(1, 3)].into(), "before it there was nothing");
    world.spread();
    assert_eq!(world.counts(), [(1, 7)].into());
    world.save([filter(2, 2)]);
    assert_eq!(world.counts(), [(1, 4), (2, 3)].into());
    world.save([filter(3, 3)]);
    assert_eq!(world.counts(), [(1, 4), (3, 3)].into());
    world.save([filter(1, 4)]);
    assert_eq!(world.counts(), [(4, 7)].into(), "what was everywhere needs no waves");
}

#[test]
fn rollout_settings_can_change_during_a_rollout() {
    let mut world = World::new();
    world.save([filter(1, 1)]);
    world.spread();
    world.save([filter(2, 2)]);
    let mut faster = filter(2, 3);
    faster["spec"]["rollout"] = json!({"steps": [{"nodes": "30%"}]});
    world.save([faster.clone()]);
    assert_eq!(world.counts(), [(1, 4), (3, 3)].into(), "the wave is the same");
    faster["metadata"]["generation"] = json!(4);
    faster["spec"].as_object_mut().expect("a spec").remove("rollout");
    world.save([faster]);
    assert_eq!(world.counts(), [(4, 7)].into(), "without a rollout at once");
}

#[test]
fn changed_steps_resume_at_the_matching_wave() {
    let mut world = World::new();
    let stepping = |port, generation, steps: Value| {
        let mut filter = filter(port, generation);
        filter["spec"]["rollout"] = json!({"steps": steps});
        filter
    };
    let hold = |nodes: &str| json!({"nodes": nodes, "hold": "1h"});
    world.save([filter(1, 1)]);
    world.spread();
    world.save([stepping(2, 2, json!([hold("1"), hold("2"), hold("4")]))]);
    world.all_have_it();
    assert_eq!(world.counts(), [(1, 5), (2, 2)].into(), "the second of four waves");
    world.save([stepping(2, 3, json!([hold("1"), hold("5")]))]);
    assert_eq!(world.counts(), [(1, 5), (3, 2)].into());
    world.all_have_it();
    assert_eq!(world.counts(), [(1, 2), (3, 5)].into(), "the first wave that has more, and not the rest");
    world.save([stepping(2, 4, json!([hold("6")]))]);
    assert_eq!(world.counts(), [(1, 1), (4, 6)].into());
}

#[test]
fn changed_canaries_restart_the_rollout() {
    let mut world = World::new();
    let canary = Node { labels: [("canary".to_owned(), "yes".to_owned())].into(), ..Node::default() };
    world.index.set_node("a", canary);
    world.save([filter(1, 1)]);
    world.spread();
    let mut careful = filter(2, 2);
    careful["spec"]["rollout"]["canary"] = json!({"matchLabels": {"canary": "yes"}});
    world.save([careful]);
    assert_eq!(world.counts(), [(1, 6), (2, 1)].into());
    world.save([filter(2, 3)]);
    assert_eq!(world.counts(), [(1, 4), (3, 3)].into());
}

#[test]
fn each_version_uses_its_own_node_selector() {
    let mut world = World::new();
    let role = |role: &str| Node { labels: [("role".to_owned(), role.to_owned())].into(), ..Node::default() };
    for (name, label) in [("a", "old"), ("b", "old"), ("c", "old"), ("d", "new"), ("e", "new"), ("f", "new")]
    {
        world.index.set_node(name, role(label));
    }
    let selecting = |port, generation, role: &str| {
        let mut filter = filter(port, generation);
        filter["spec"]["nodeSelector"] = json!({"matchLabels": {"role": role}});
        filter
    };
    world.save([selecting(1, 1, "old")]);
    world.spread();
    assert_eq!(world.counts(), [(1, 3)].into());
    world.save([selecting(1, 2, "new")]);
    let rollout_state = &world.index.snapshot().rolling[UID];
    assert_eq!(rollout_state.len(), 6, "those of either");
    let counts = world.counts();
    assert!(counts.values().sum::<usize>() < 6 && counts.contains_key(&1), "{counts:?}");
    world.spread();
    assert_eq!(world.counts(), [(2, 3)].into());
}

/// A new rollout would remove the filter from the nodes outside the first wave.
#[test]
fn filter_is_assumed_rolled_out_after_store_recovery() {
    let mut world = World::new();
    world.save([filter(1, 1)]);
    assert_eq!(world.counts(), [(1, 3)].into());
    world.index.assume_rolled_out();
    world.plan();
    assert_eq!(world.counts(), [(1, 7)].into());
    world.save([filter(2, 2)]);
    world.index.assume_rolled_out();
    assert_eq!(world.counts(), [(1, 4), (2, 3)].into(), "there is a version before");
}

#[test]
fn staged_deletion_keeps_the_filter_on_nodes_of_later_waves() {
    let mut world = World::new();
    world.save([filter(1, 1)]);
    world.spread();
    world.save([]);
    assert_eq!(world.counts(), [(1, 4)].into());
    assert!(world.index.state().entries.values().next().expect("held").deleted);
    world.spread();
    assert_eq!(world.counts(), BTreeMap::new());
    assert!(world.index.state().entries.is_empty(), "nothing is left of it");
}

#[test]
fn deletion_is_staged_even_if_the_previous_version_had_no_rollout() {
    for order in ["pause@2", "abort@2"] {
        let mut world = World::new();
        let (mut plain, mut next, mut anew) = (filter(1, 1), filter(2, 2), filter(3, 1));
        plain["spec"]["rollout"] = Value::Null;
        next["metadata"]["annotations"] = json!({ANNOTATION: order});
        anew["metadata"]["uid"] = json!("another-uid");
        world.save([plain]);
        world.save([next]);
        world.all_have_it();
        assert_eq!(world.counts()[&1], if order == "abort@2" { 7 } else { 4 });
        world.save([]);
        assert_eq!(world.counts(), [(1, 4)].into(), "{order}");
        world.save([anew]);
        assert_eq!(world.counts(), [(1, 3), (0, 4)].into(), "{order}");
    }
}

#[test]
fn every_node_has_a_renamed_filter_in_every_wave() {
    let old = || {
        let mut old = filter(1, 1);
        (old["metadata"]["name"], old["metadata"]["uid"]) = (json!("old"), json!("uid-of-old"));
        old
    };
    for (port, creates_first) in [(1, false), (1, true), (2, false), (2, true)] {
        let mut world = World::new();
        world.save([old()]);
        world.index.assume_rolled_out();
        if creates_first {
            world.save([old(), filter(port, 1)]);
        }
        world.save([filter(port, 1)]);
        for _ in 0..3 {
            assert_eq!(world.counts().values().sum::<usize>(), 7, "{port} {creates_first}");
            world.all_have_it();
        }
        assert_eq!(world.counts(), [(1, 7)].into());
    }
}

#[test]
fn a_renamed_filter_passes_to_the_new_filter_that_resembles_it_most() {
    for other in ["before", "later"] {
        let mut world = World::new();
        world.save([named("old", 1)]);
        world.index.assume_rolled_out();
        world.save([named(other, 2), filter(1, 1)]);
        let snapshot = world.index.snapshot();
        let mut classes = snapshot.classes.values();
        assert!(classes.all(|class| class.filters.iter().any(|filter| filter.object.uid == UID)), "{other}");
    }
}

/// Returns a world in which the guard holds the deletion of four filters. They drop the ports 1 to 4.
fn after_a_mass_deletion() -> World {
    let mut world = World::new();
    world.save((1..=4).map(|port| named(&format!("port-{port}"), port)));
    world.index.assume_rolled_out();
    world.save([]);
    world
}

#[test]
fn a_similar_filter_does_not_replace_one_whose_deletion_is_held() {
    for port in [1, 9] {
        let mut world = after_a_mass_deletion();
        world.save([filter(port, 1)]);
        world.spread();
        assert_eq!(world.counts(), [(1, 5 * 7)].into(), "{port}");
    }
}

#[test]
fn a_renamed_filter_stays_on_every_node_when_its_held_deletion_is_confirmed() {
    let mut world = after_a_mass_deletion();
    let objects = [filter(1, 1)];
    world.save(objects.clone());
    world.update(objects);
    assert!(world.index.confirm_mass_deletion());
    world.plan();
    assert_eq!(world.counts().values().sum::<usize>(), 7);
}

#[test]
fn confirmed_deletion_skips_the_waves() {
    let mut world = World::new();
    world.save([filter(1, 1)]);
    world.spread();
    world.save([]);
    assert!(world.index.confirm_mass_deletion());
    world.plan();
    assert_eq!(world.counts(), BTreeMap::new());
}

#[test]
fn deletion_during_the_first_rollout_is_immediate() {
    let mut world = World::new();
    world.save([filter(1, 1)]);
    assert_eq!(world.counts(), [(1, 3)].into());
    world.save([]);
    assert_eq!(world.counts(), BTreeMap::new());
}

/// `kubectl replace --force` deletes and recreates the object. Nodes outside the first wave must stay filtered.
#[test]
fn recreated_object_rolls_out_from_the_version_of_the_deleted_one() {
    let mut world = World::new();
    world.save([filter(1, 5)]);
    world.spread();
    let mut anew = filter(2, 1);
    anew["metadata"]["uid"] = json!("another-uid");
    world.save([anew]);
    assert_eq!(world.counts(), [(1, 3), (0, 4)].into(), "the old version is no generation of the new object");
    let filters = world.index.snapshot().classes.into_values().flat_map(|class| class.filters);
    assert!(filters.into_iter().all(|filter| filter.object.uid == "another-uid"));
}

#[test]
fn version_without_a_rollout_reaches_all_nodes_at_once() {
    let mut world = World::new();
    let mut plain = filter(1, 1);
    plain["spec"].as_object_mut().expect("a spec").remove("rollout");
    world.save([plain]);
    assert_eq!(world.counts(), [(1, 7)].into());
    world.save([filter(1, 2)]);
    assert_eq!(world.counts(), [(2, 7)].into(), "a rollout alone is no other version");
    let entry = world.index.state().entries.values().next().expect("held");
    assert_eq!(entry.rollout.as_ref().expect("a rollout").progress.phase, Phase::Done);
}

#[test]
fn deleting_an_expired_filter_does_not_reactivate_it() {
    let mut world = World::new();
    world.save([filter(1, 1)]);
    world.spread();
    let mut over = filter(1, 2);
    over["spec"]["expiresAt"] = json!("1970-01-01T00:00:01Z");
    world.now += 10_000;
    world.index.set_time(world.now);
    world.save([over]);
    world.index.set_time(world.now);
    world.spread();
    world.index.set_time(world.now);
    assert_eq!(world.counts(), BTreeMap::new());
    world.plan();
    world.index.set_time(world.now);
    world.save([]);
    world.index.set_time(world.now);
    assert_eq!(world.counts(), BTreeMap::new(), "nor does the version before");
}

#[test]
fn each_version_has_its_own_expiry_time() {
    let ending = |port, generation, at: &str| {
        let mut filter = filter(port, generation);
        filter["spec"]["expiresAt"] = json!(at);
        filter
    };
    let mut world = World::new();
    world.save([ending(1, 1, "1970-01-01T00:00:02Z")]);
    world.spread();
    world.save([ending(2, 2, "1970-01-01T00:00:01Z")]);
    assert_eq!(world.counts(), [(1, 4), (2, 3)].into());
    assert_eq!(world.index.next_expiry(), Some(1000));
    assert!(!world.index.set_time(999) && world.index.set_time(1000), "the clock alone ends it");
    assert_eq!(world.counts(), [(1, 4)].into(), "where it has come to");
    assert_eq!(world.index.snapshot().expired_at, [(UID.to_owned(), 1000)].into());
    assert_eq!(world.index.next_expiry(), Some(2000));
    assert!(world.index.set_time(2000) && !world.index.set_time(3000));
    assert_eq!((world.counts(), world.index.next_expiry()), (BTreeMap::new(), None));
    world.save([ending(2, 3, "1970-01-02T00:00:00Z")]);
    world.index.set_time(3000);
    world.spread();
    world.index.set_time(3000);
    assert_eq!(world.counts(), [(3, 7)].into(), "a later moment brings it back");
}

#[test]
fn the_summary_of_a_staged_deletion_describes_a_removal() {
    let mut world = World::new();
    world.save([filter(1, 1)]);
    world.spread();
    world.save([]);
    let snapshot = world.index.snapshot();
    let message = |state: NodePhase| {
        let observe = |name| NodeObservation {
            name,
            canary: false,
            state: state.clone(),
            packets: None,
            ns_per_packet: None,
        };
        let seen: Vec<_> = snapshot.rolling[UID].keys().map(String::as_str).map(observe).collect();
        let entry = world.index.state().entries.values().next().expect("the deleted filter");
        let mut rollout = entry.rollout.clone().expect("its rollout");
        if state != NodePhase::Programmed {
            rollout.progress.phase = Phase::Halted(sluice_index::rollout::Gate::Rejects);
        }
        rollout.summary(UID, &seen, false, Monotonic(world.now)).message
    };
    assert_eq!(message(NodePhase::Programmed), "removed from 3 of 3 nodes");
    let halted = message(NodePhase::Rejected("TooLarge: no".to_owned()));
    assert!(halted.ends_with("kubectl sluice confirm-deletion") && !halted.contains("promote"), "{halted}");
}

#[test]
fn a_renamed_filter_stays_until_its_mistyped_replacement_works() {
    let mut old = filter(1, 1);
    (old["metadata"]["name"], old["metadata"]["uid"]) = (json!("old"), json!("uid-of-old"));
    old["spec"]["rollout"].take();
    for (field, typo) in
        [("/spec/interfaces/names/0", "eht0"), ("/spec/rules/0/match/destinationPorts/0", "9-1")]
    {
        for creates_first in [false, true] {
            let (mut world, mut new) = (World::new(), filter(1, 1));
            *new.pointer_mut(field).expect("a field") = json!(typo);
            world.save([old.clone()]);
            if creates_first {
                world.save([old.clone(), new.clone()]);
            }
            // The second round has another leader.
            for _ in 0..2 {
                world.save([new.clone()]);
                for class in world.index.snapshot().classes.values() {
                    assert!(class.filters.iter().any(|filter| filter.object.uid == "uid-of-old"), "{typo}");
                }
            }
            world.save([filter(1, 2)]);
            assert_eq!(world.counts().values().sum::<usize>(), 7, "{typo}");
            world.spread();
            assert_eq!(world.counts(), [(2, 7)].into());
        }
    }
}

impl World {
    /// Saves a filter with annotations, and steps its rollout once. No node has reported yet.
    fn command(&mut self, mut filter: Value, annotations: &Value) -> &sluice_index::IndexEntry {
        filter["metadata"]["annotations"] = annotations.clone();
        self.save([filter]);
        self.index.observe_rollouts(&BTreeMap::new(), Monotonic(self.now));
        self.plan();
        self.index.state().entries.values().next().expect("one filter")
    }
}

#[test]
fn a_command_that_is_older_than_its_generation_is_ignored() {
    let (mut world, committed) = (World::new(), json!({ANNOTATION: "promote@2"}));
    world.command(filter(1, 1), &committed);
    world.spread();
    let error = world.command(filter(2, 2), &committed).commands().find_map(Result::err);
    assert!(error.is_some_and(|error| error.contains("is ignored")));
    assert_eq!(world.counts(), [(1, 4), (2, 3)].into());
    world.save([filter(2, 2)]);
    world.command(filter(2, 2), &committed);
    assert_eq!(world.counts(), [(2, 7)].into(), "the user has set it again");
}

#[test]
fn a_hash_names_the_same_version_in_every_cluster_and_a_stop_wins() {
    let hash = World::new().command(filter(2, 9), &json!({})).target_hash().expect("a rollout");
    let (mut world, promote) = (World::new(), format!("promote@{hash}"));
    world.command(filter(1, 1), &json!({ANNOTATION: promote}));
    assert_eq!(world.counts(), [(1, 3)].into());
    let stopped =
        world.command(filter(2, 2), &json!({ANNOTATION: promote, STOP_ANNOTATION: format!("pause@{hash}")}));
    assert_eq!(stopped.rollout.as_ref().expect("a rollout").progress.phase, Phase::Paused);
    world.command(filter(2, 2), &json!({ANNOTATION: promote}));
    assert_eq!(world.counts(), [(2, 7)].into());
}
