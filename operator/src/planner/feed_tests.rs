//! Tests of planning for sets with feeds: the exceptions for the fleet's own networks, and entries that expire.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use serde_json::{Value, json};
use sluice_address_set::AddressSet;
use sluice_compile::filter_hash;
use sluice_crds::{Kind, XdpAddressSet, XdpFilter};
use sluice_index::{Desired, Index, Node, Object, ObjectKey};
use sluice_plan::{AdminNetwork, Fleet, NodePlan, Schema};
use sluice_raft::State;
use sluice_sets::{ListState, read_download};

use super::{BackendStates, FleetPlan, Recovery, plan};
use crate::reconciler::lint_cache::LintCache;

const PRIVATE_RANGES: &str = "10.0.0.0/8\n192.168.0.0/16\n";

fn set(name: &str, spec: Value) -> (ObjectKey, Arc<Object>) {
    let object = XdpAddressSet::new(name, serde_json::from_value(spec).expect("a spec"));
    (ObjectKey::new(Kind::XdpAddressSet, "", name), Arc::new(Object::Set(object)))
}

/// Returns the set `listed`, which has a feed and these entries.
fn listed(entries: Value) -> (ObjectKey, Arc<Object>) {
    set("listed", json!({"entries": entries, "feeds": [{"url": "https://feeds.example/list"}]}))
}

fn filter(hook: &str, rule: Value) -> (ObjectKey, Arc<Object>) {
    let spec = json!({"interfaces": {"names": ["eth0"]}, "attach": {"hook": hook}, "rules": [rule]});
    let object = XdpFilter::new("edge", serde_json::from_value(spec).expect("a spec"));
    (ObjectKey::new(Kind::XdpFilter, "", "edge"), Arc::new(Object::Filter(object)))
}

fn drop_from(sources: Value) -> (ObjectKey, Arc<Object>) {
    filter("Xdp", json!({"name": "rule", "action": "Drop", "match": {"sources": sources}}))
}

/// Returns an index with one node, which has a private and a public subnet.
fn index() -> Index {
    let addresses = |texts: [&str; 2]| texts.map(|text| text.parse::<IpAddr>().expect("an address")).into();
    let node = Node {
        addresses: addresses(["192.168.1.5", "198.51.100.5"]),
        subnets: ["192.168.1.0/24", "198.51.100.0/24"].map(|text| text.parse().expect("a prefix")).into(),
        gateways_and_resolvers: addresses(["198.51.100.1", "10.0.0.53"]),
        ..Node::default()
    };
    let mut index = Index::default();
    index.set_node("edge-1", node);
    index
}

fn save<const N: usize>(index: &mut Index, objects: [(ObjectKey, Arc<Object>); N]) {
    let fleet = Fleet {
        admin_networks: vec![AdminNetwork::Prefix("203.0.113.0/28".parse().expect("a prefix"))],
        cluster_networks: vec!["10.244.0.0/16".parse().expect("a prefix")],
        ..Fleet::default()
    };
    let desired = Desired { synced: true, objects: objects.into(), fleet: Some(fleet), ..Desired::default() };
    index.update(Arc::new(desired));
}

/// Gives every feed this download at the time 0.
fn download(index: &mut Index, text: &str) {
    let mut feeds = BTreeMap::new();
    for feed in index.feeds() {
        let list = read_download(text.as_bytes(), &feed, 0).expect("a list");
        feeds.insert(feed, ListState { good: Some(Arc::new(list)), ..ListState::default() });
    }
    index.set_feeds(Arc::new(feeds));
}

fn planned(index: &mut Index) -> FleetPlan {
    let fleet_plan = plan(index.snapshot(), &State::default(), &BackendStates::default(), Recovery::Manual);
    index.set_active(fleet_plan.active_balancers(), fleet_plan.active_filters());
    fleet_plan
}

/// Returns the exceptions with which nodes enforce the only rule.
fn exceptions(index: &Index) -> String {
    let snapshot = index.snapshot();
    let enforced = snapshot.feed_exceptions.apply(&snapshot.filters[0]);
    let matches = &enforced.rules[0].matches;
    let side = matches.sources.as_ref().or(matches.destinations.as_ref()).expect("addresses");
    let prefixes = AddressSet::of_families(side.except_v4.clone(), side.except_v6.clone());
    Vec::from_iter(prefixes.iter().map(|prefix| prefix.to_string())).join(" ")
}

#[test]
fn a_feed_blocks_none_of_the_own_networks() {
    for (text, expected) in [
        ("192.0.2.0/24\n", ""),
        (PRIVATE_RANGES, "10.0.0.53/32 10.244.0.0/16 192.168.1.0/24"),
        ("198.51.100.0/24\n", "198.51.100.1/32 198.51.100.5/32"),
        ("203.0.113.7\n", "203.0.113.0/28"),
    ] {
        let mut index = index();
        save(&mut index, [drop_from(json!({"sets": ["listed"]})), listed(json!([]))]);
        download(&mut index, text);
        assert_eq!(exceptions(&index), expected, "{text}");
    }
}

#[test]
fn only_a_rule_that_blocks_the_other_end_gets_exceptions() {
    for (hook, action, side, expected) in [
        ("Xdp", "Drop", "sources", "192.168.1.0/24"),
        ("Xdp", "Drop", "destinations", ""),
        ("TcEgress", "Drop", "destinations", "192.168.1.0/24"),
        ("TcEgress", "Drop", "sources", ""),
        ("Xdp", "Pass", "sources", ""),
        ("Xdp", "Next", "sources", ""),
        ("Xdp", "Count", "sources", ""),
    ] {
        let rule = json!({"name": "rule", "action": action, "match": {side: {"sets": ["listed"]}}});
        let mut index = index();
        save(&mut index, [filter(hook, rule), listed(json!([]))]);
        download(&mut index, "192.168.0.0/16\n");
        assert_eq!(exceptions(&index), expected, "{hook} {action} {side}");
        assert!(index.snapshot().sets["listed"].addresses.contains([192, 168, 1, 9].into()));
    }
}

#[test]
fn an_address_that_a_user_has_written_stays_blocked() {
    let half = json!([{"cidr": "192.168.1.128/25"}]);
    for (sources, entries) in [
        (json!({"sets": ["listed"]}), half.clone()),
        (json!({"sets": ["listed"], "cidrs": ["192.168.1.128/25"]}), json!([])),
        (json!({"sets": ["listed", "written"]}), json!([])),
        (json!({"sets": ["both"]}), json!([])),
    ] {
        let written = set("written", json!({"entries": half}));
        let both = set("both", json!({"sets": ["listed", "written"]}));
        let mut index = index();
        save(&mut index, [drop_from(sources.clone()), listed(entries), written, both]);
        download(&mut index, "192.168.0.0/16\n");
        assert_eq!(exceptions(&index), "192.168.1.0/25", "{sources}");
    }
}

#[test]
fn the_plan_has_the_exceptions_and_the_hash_of_the_spec() {
    let plan_of = |sources: Value, list: (ObjectKey, Arc<Object>)| {
        let mut index = index();
        save(&mut index, [drop_from(sources), list]);
        download(&mut index, PRIVATE_RANGES);
        let fleet_plan = planned(&mut index);
        let warnings = LintCache::default().of(&index, &fleet_plan.snapshot);
        assert!(warnings.values().all(Vec::is_empty), "{warnings:?}");
        let bytes = &fleet_plan.classes[&fleet_plan.node_class["edge-1"]];
        let decoded = NodePlan::decode(Schema::NEWEST, bytes).expect("a plan");
        assert_eq!(decoded.filters.parts[0].policy.hash, filter_hash(&fleet_plan.snapshot.filters[0]));
        decoded
    };
    let automatic = plan_of(json!({"sets": ["listed"]}), listed(json!([])));
    let own = ["10.0.0.53/32", "10.244.0.0/16", "192.168.1.0/24"];
    let by_hand = plan_of(json!({"sets": ["listed"], "except": own}), set("listed", json!({})));
    assert_eq!(automatic.filters.tables, by_hand.filters.tables);
}

#[test]
fn a_deleted_set_keeps_its_exceptions_across_a_restart() {
    let edge = || drop_from(json!({"sets": ["listed"]}));
    let mut index = index();
    save(&mut index, [edge(), listed(json!([{"cidr": "192.168.1.128/25"}]))]);
    download(&mut index, "192.168.0.0/16\n");
    planned(&mut index);
    save(&mut index, [edge()]);
    let contents = (*planned(&mut index).snapshot.sets["listed"].addresses).clone();

    let mut restarted =
        Index::restore(index.state().clone()).with_contents([("listed".to_owned(), contents)].into());
    save(&mut restarted, [edge()]);
    assert_eq!(exceptions(&restarted), "192.168.1.0/25");
}

#[test]
fn a_decision_expires_on_the_operator_and_is_in_the_timetable_of_the_nodes() {
    let decisions = r#"[{"duration": "5s", "scope": "Ip", "type": "ban", "value": "192.0.2.7"}]"#;
    let bans = set("bans", json!({"columns": ["value"], "feeds": [{"url": "https://feeds.example/bans"}]}));
    let mut index = index();
    save(&mut index, [drop_from(json!({"sets": ["outer"]})), bans, set("outer", json!({"sets": ["bans"]}))]);
    download(&mut index, decisions);
    let before = planned(&mut index);
    assert_eq!(before.snapshot.sets["outer"].addresses.len(), 1);
    assert!(before.snapshot.timetables.contains_key("outer"));
    assert_eq!(index.next_expiry(), Some(5_000));

    assert!(index.set_time(5_000));
    let after = planned(&mut index);
    assert!(after.snapshot.sets["outer"].addresses.is_empty());
    assert!(after.snapshot.timetables.is_empty());
    assert_eq!(after.classes, before.classes);
}
