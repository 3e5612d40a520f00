//! Tests of planning for filters that reference address sets.

use std::sync::Arc;

use serde_json::{Value, json};
use sluice_crds::Kind;
use sluice_index::{Desired, Index, Node, Object, ObjectKey};
use sluice_plan::{NodePlan, Schema};

use super::*;

fn index() -> Index {
    let mut index = Index::default();
    index.set_node("edge-1", Node::default());
    index
}

fn filter(sets: &[&str]) -> (ObjectKey, Arc<Object>) {
    let value = json!({
        "apiVersion": "sluice.dev/v1alpha1", "kind": "XdpFilter", "metadata": {"name": "edge"},
        "spec": {
            "interfaces": {"names": ["eth0"]},
            "rules": [{"name": "bad", "action": "Drop", "match": {"sources": {"sets": sets}}}],
        },
    });
    let object = serde_json::from_value(value).expect("a filter");
    (ObjectKey::new(Kind::XdpFilter, "", "edge"), Arc::new(Object::Filter(object)))
}

fn set(name: &str, spec: Value) -> (ObjectKey, Arc<Object>) {
    let value = json!({
        "apiVersion": "sluice.dev/v1alpha1", "kind": "XdpAddressSet", "metadata": {"name": name}, "spec": spec,
    });
    let object = serde_json::from_value(value).expect("a set");
    (ObjectKey::new(Kind::XdpAddressSet, "", name), Arc::new(Object::Set(object)))
}

fn of(cidrs: &[&str]) -> Value {
    json!({"entries": cidrs.iter().map(|cidr| json!({"cidr": cidr})).collect::<Vec<_>>()})
}

/// Replaces the source's objects and plans, as the reconciler does.
fn save<const N: usize>(index: &mut Index, objects: [(ObjectKey, Arc<Object>); N]) -> FleetPlan {
    index.update(Arc::new(Desired { synced: true, objects: objects.into(), ..Desired::default() }));
    agree(index)
}

fn agree(index: &mut Index) -> FleetPlan {
    let fleet_plan = plan(index.snapshot(), &State::default(), &BackendStates::default(), Recovery::Manual);
    index.set_active(fleet_plan.active_balancers(), fleet_plan.active_filters());
    fleet_plan
}

/// Leaves out the built-in sets, which the failsafe adds to every plan with a filter.
pub(super) fn of_users<'a>(names: impl IntoIterator<Item = &'a String>) -> Vec<String> {
    names.into_iter().filter(|name| !name.starts_with('_')).cloned().collect()
}

/// Names of the users' sets in the one node's plan, and the prefixes of the named set.
fn in_plan(fleet_plan: &FleetPlan, name: &str) -> (Vec<String>, Vec<String>) {
    let [bytes] = &fleet_plan.classes.values().collect::<Vec<_>>()[..] else { panic!("one class") };
    let plan = NodePlan::decode(Schema::NEWEST, bytes).expect("a plan");
    let contents = fleet_plan.snapshot.sets.get(name).map(|contents| &*contents.addresses);
    (
        of_users(&plan.sets),
        contents.into_iter().flat_map(|set| set.iter()).map(|net| net.to_string()).collect(),
    )
}

fn refused(fleet_plan: &FleetPlan) -> Vec<String> {
    fleet_plan.rejections.values().map(ToString::to_string).collect()
}

#[test]
fn a_set_changes_without_its_plan() {
    let mut index = index();
    let first = save(&mut index, [filter(&["bad"]), set("bad", of(&["192.0.2.0/24"]))]);
    assert_eq!(in_plan(&first, "bad"), (vec!["bad".to_owned()], vec!["192.0.2.0/24".to_owned()]));
    let second = save(&mut index, [filter(&["bad"]), set("bad", of(&["192.0.2.0/24", "198.51.100.0/24"]))]);
    assert_eq!(second.classes, first.classes, "no byte of the plan changes");
    assert_ne!(second.set_hashes, first.set_hashes);
    let (classes, sets) = second.fleet(&State::default());
    assert!(classes.values().all(|class| of_users(&class.sets) == ["bad"]));
    assert_eq!(Hash::of(&sets["bad"]), second.set_hashes["bad"]);
    let shards: Vec<String> =
        second.shards(&State::default()).into_iter().flat_map(|part| part.into_keys()).collect();
    let mut expected = Vec::new();
    for contents in second.snapshot.sets.values() {
        expected.extend(contents.shards().1.iter().map(|shard| shard_key(shard.hash)));
    }
    assert_eq!(std::collections::BTreeSet::from_iter(shards), expected.into_iter().collect());
    // An unused set is not committed.
    let unused = save(&mut index, [filter(&["bad"]), set("bad", of(&[])), set("more", of(&["10.0.0.0/8"]))]);
    assert_eq!(of_users(unused.set_hashes.keys()), ["bad"]);
}

#[test]
fn a_version_with_an_unknown_set_is_rejected_and_the_last_valid_one_stays() {
    let mut index = index();
    let scanners = || set("scanners", of(&["192.0.2.0/24"]));
    let first = save(&mut index, [filter(&["scanners"]), scanners()]);
    let second = save(&mut index, [filter(&["scanners", "scaners"]), scanners()]);
    assert_eq!(
        refused(&second),
        [
            "UnknownSet: spec.rules[0].match.sources.sets[1]: there is no XdpAddressSet \"scaners\": did you mean scanners?"
        ]
    );
    assert_eq!(second.classes, first.classes);
    // The set is created later, without another edit of the filter.
    let third = save(&mut index, [filter(&["scanners", "scaners"]), scanners(), set("scaners", of(&[]))]);
    assert_eq!(refused(&third), Vec::<String>::new());
    assert_eq!(in_plan(&third, "scaners").0, ["scaners", "scanners"]);
}

#[test]
fn a_filter_without_an_earlier_version_waits_for_its_set() {
    let mut index = index();
    let fleet_plan = save(&mut index, [filter(&["bad"])]);
    assert!(in_plan(&fleet_plan, "bad").0.is_empty() && fleet_plan.snapshot.filters.is_empty());
    // The set exists, but its list was never read.
    let fleet_plan = save(&mut index, [filter(&["bad"]), set("bad", json!({"files": ["a.txt"]}))]);
    assert!(refused(&fleet_plan)[0].contains("has no contents yet"), "{:?}", refused(&fleet_plan));
    assert!(fleet_plan.snapshot.filters.is_empty());
}

fn allow_list(sets: &[&str], port: u16) -> (ObjectKey, Arc<Object>) {
    let rule = json!({"name": "home", "action": "Pass", "match": {"sources": {"sets": sets}, "destinationPorts": [port]}});
    let spec = json!({"interfaces": {"names": ["eth0"]}, "defaultAction": "Drop", "rules": [rule]});
    let object = sluice_crds::XdpFilter::new("allow", serde_json::from_value(spec).expect("a spec"));
    (ObjectKey::new(Kind::XdpFilter, "", "allow"), Arc::new(Object::Filter(object)))
}

#[test]
fn a_new_allow_list_runs_before_its_set_has_loaded() {
    let unread = |name| set(name, json!({"files": ["a.txt"]}));
    let generation = |fleet_plan: &FleetPlan| fleet_plan.snapshot.filters[0].object.generation;
    let mut index = index();
    let first = save(&mut index, [allow_list(&["geo"], 993), unread("geo")]);
    assert_eq!(in_plan(&first, "geo"), (vec!["geo".to_owned()], Vec::new()));
    assert_eq!(generation(&save(&mut index, [allow_list(&["geo"], 995), unread("geo")])), 2);
    let waiting = save(&mut index, [allow_list(&["geo", "more"], 995), unread("geo"), unread("more")]);
    assert_eq!((generation(&waiting), refused(&waiting).len()), (2, 1), "an edit waits for a new set");

    // A restart must not take the committed empty set for real contents, or `abroad` would hold every address.
    let stored = crate::stored::index::decode(&index.state().encode()).expect("an index");
    let mut index = Index::restore(stored).with_contents([("geo".to_owned(), Default::default())].into());
    let abroad = set("abroad", json!({"entries": [{"cidr": "0.0.0.0/0"}], "except": ["geo"]}));
    let restarted = save(&mut index, [allow_list(&["geo"], 995), unread("geo"), abroad]);
    assert_eq!(of_users(restarted.snapshot.sets.keys()), ["geo"]);

    let loaded = save(&mut index, [allow_list(&["geo"], 995), set("geo", of(&["192.0.2.0/24"]))]);
    assert_eq!(in_plan(&loaded, "geo").1, ["192.0.2.0/24"]);
    assert!(index.state().unloaded_sets.is_empty());
}

#[test]
fn a_set_in_use_does_not_vanish_with_its_object() {
    let mut index = index();
    save(&mut index, [filter(&["bad"]), set("bad", of(&["192.0.2.0/24"]))]);
    let gone = save(&mut index, [filter(&["bad"])]);
    assert_eq!(in_plan(&gone, "bad"), (vec!["bad".to_owned()], vec!["192.0.2.0/24".to_owned()]));
    let warnings = crate::reconciler::lint_cache::LintCache::default().of(&index, &gone.snapshot);
    let messages: Vec<String> = warnings.values().flatten().map(ToString::to_string).collect();
    assert!(messages[0].starts_with("SetGone: bad uses the set bad, which was deleted"), "{messages:?}");
    // A restart restores the committed contents.
    let contents = (*gone.snapshot.sets["bad"].addresses).clone();
    let mut restarted =
        Index::restore(index.state().clone()).with_contents([("bad".to_owned(), contents)].into());
    assert_eq!(in_plan(&save(&mut restarted, [filter(&["bad"])]), "bad").1, ["192.0.2.0/24"]);
    // A new version may not reference the deleted set, so the old version stays active.
    let edited = save(&mut index, [filter(&["bad", "bad"])]);
    assert!(refused(&edited)[0].contains("there is no XdpAddressSet \"bad\""), "{:?}", refused(&edited));
    assert_eq!(in_plan(&edited, "bad").1, ["192.0.2.0/24"]);
    // The set is removed with the last filter that uses it.
    save(&mut index, []);
    assert!(index.sets().is_empty() && index.state().entries.is_empty());
}

#[test]
fn a_set_that_breaks_keeps_its_contents() {
    let mut index = index();
    save(&mut index, [filter(&["bad"]), set("bad", of(&["192.0.2.0/24"]))]);
    for spec in [of(&["192.0.2.1/24"]), json!({"sets": ["bad"]}), json!({"sets": ["none"]})] {
        let fleet_plan = save(&mut index, [filter(&["bad"]), set("bad", spec)]);
        assert_eq!(in_plan(&fleet_plan, "bad").1, ["192.0.2.0/24"]);
        assert!(refused(&fleet_plan).is_empty(), "the filter is as it was");
    }
}

#[test]
fn an_entry_expires_by_the_operators_clock() {
    let mut index = index();
    index.set_time(0);
    let spec = json!({"entries": [
        {"cidr": "192.0.2.0/24"}, {"cidr": "198.51.100.0/24", "expiresAt": "1970-01-01T00:00:05Z"},
    ]});
    let first = save(&mut index, [filter(&["bad"]), set("bad", spec)]);
    assert_eq!((in_plan(&first, "bad").1.len(), index.next_expiry()), (2, Some(5_000)));
    assert!(!index.set_time(4_999));
    assert!(index.set_time(5_000));
    assert_eq!((in_plan(&agree(&mut index), "bad").1.len(), index.next_expiry()), (1, None));
    assert!(!index.set_time(6_000));
}

#[test]
fn entries_of_a_deleted_set_expire_unless_it_includes_other_sets() {
    // A deleted set that included another set cannot be recomputed.
    for (sets, left) in [(json!([]), 1), (json!(["other"]), 3)] {
        let mut index = index();
        index.set_time(0);
        let spec = json!({"sets": sets, "entries": [
            {"cidr": "192.0.2.0/24"}, {"cidr": "198.51.100.0/24", "expiresAt": "1970-01-01T00:00:05Z"},
        ]});
        let other = || set("other", of(&["203.0.113.0/24"]));
        save(&mut index, [filter(&["bad"]), set("bad", spec), other()]);
        save(&mut index, [filter(&["bad"]), other()]);
        index.set_time(5_000);
        assert_eq!((in_plan(&agree(&mut index), "bad").1.len(), index.next_expiry()), (left, None));
    }
}

#[test]
fn a_timetable_has_the_timed_entries_of_included_sets_without_the_lasting_addresses() {
    let mut index = index();
    index.set_time(0);
    let timed = json!({"entries": [{"cidr": "192.0.2.0/24", "expiresAt": "1970-01-01T00:00:05Z"}]});
    let outer = json!({"sets": ["timed", "lasting"]});
    let objects =
        [filter(&["bad"]), set("bad", outer), set("timed", timed), set("lasting", of(&["192.0.2.0/25"]))];
    let planned = save(&mut index, objects);
    let (classes, sets) = planned.fleet(&State::default());
    assert!(classes.values().all(|class| of_users(&class.sets) == ["bad"]), "no plan names a timetable");
    assert_eq!(of_users(sets.keys()), ["bad", "bad#timetable"]);
    let shards: BTreeMap<_, _> = planned.shards(&State::default()).into_iter().flatten().collect();
    let hashes = Manifest::decode(&sets["bad#timetable"]).expect("a manifest").shards;
    let timetable = sluice_address_set::Timetable::from_shards(&hashes, |hash| shards.get(&shard_key(hash)));
    let expired = timetable.expect("all shards").expired(5_000);
    assert_eq!(expired.iter().map(|net| net.to_string()).collect::<Vec<_>>(), ["192.0.2.128/25"]);

    index.set_time(5_000);
    assert_eq!(of_users(agree(&mut index).fleet(&State::default()).1.keys()), ["bad"]);
}
