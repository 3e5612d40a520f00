//! Tests of planning for protections and mitigations.

use std::sync::Arc;

use serde_json::{Value, json};
use sluice_crds::Kind;
use sluice_index::{Capabilities, Index, IndexEntry, Node, Platform, Policy};
use sluice_policy::Filter;
use sluice_problem::{Problem, Reason};

use super::capability_tests::{ALL, Operator, filter, names, object, set};
use crate::fleet_status::expected::ExpectedState;

pub(super) fn protection(never_drop: Value) -> Value {
    json!({
        "apiVersion": "sluice.dev/v1alpha1", "kind": "XdpProtection", "metadata": {"name": "guard"},
        "spec": {"interfaces": {"names": ["eth0"]}, "neverDrop": never_drop},
    })
}

/// A filter with `count` distinct payload entries.
fn with_payloads(name: &str, first: u16, count: u16) -> Value {
    let mut filter = filter(name, "Xdp", count);
    for (at, rule) in (first..).zip(filter["spec"]["rules"].as_array_mut().expect("rules")) {
        rule["match"]["payload"] = json!([{"from": "Payload", "offset": at, "value": "0x01"}]);
    }
    filter
}

pub(super) fn mitigation(value: &Value) -> Arc<Filter> {
    let (key, object) = object(value);
    let Some(Policy::Filter(mut filter)) =
        IndexEntry::admit(None, 0, &key, &object, Platform::Machines).last_valid
    else {
        panic!("invalid")
    };
    filter.object.kind = Kind::XdpMitigation.name().to_owned();
    filter.priority = 40_000;
    Arc::new(filter)
}

#[test]
fn a_mitigation_without_room_is_left_out_and_displaces_nothing() {
    let mut operator = Operator::with(&[("edge", ALL)]);
    operator.save(&[with_payloads("users", 0, 30), protection(json!({}))]);
    let [large, small] =
        [with_payloads("large", 100, 3), with_payloads("small", 200, 2)].map(|object| mitigation(&object));
    operator.index.set_mitigations(vec![large.clone(), small]);
    operator.plan();
    assert_eq!(operator.has("edge"), names(&["small 1", "guard 1", "users 1"]));
    assert!(operator.planned.rejections.is_empty() && operator.planned.degraded["edge"].missing.len() == 1);
    let expected = ExpectedState::of(&operator.planned, Default::default()).policy(&large.object.uid);
    assert!(
        expected[0].withheld.as_ref().is_some_and(|why| why.message.contains("cannot be added")),
        "{expected:?}"
    );
}

/// A filter with `count` distinct DNS matches.
fn with_names(name: &str, count: u16) -> Value {
    let mut filter = filter(name, "Xdp", count);
    for (at, rule) in filter["spec"]["rules"].as_array_mut().expect("rules").iter_mut().enumerate() {
        rule["match"]["dns"] = json!({"names": [format!("*.{name}{at}.example")]});
    }
    filter
}

/// Returns the messages that the status has for the nodes without the mitigation.
fn reasons(operator: &Operator, mitigation: &Filter) -> Vec<String> {
    let expected = ExpectedState::of(&operator.planned, Default::default()).policy(&mitigation.object.uid);
    expected.iter().filter_map(|node| Some(node.withheld.as_ref()?.message.clone())).collect()
}

const FEW_RULES: Capabilities = Capabilities { entries: 12, ..ALL };

#[test]
fn only_a_node_without_room_lacks_a_large_mitigation() {
    let mut operator = Operator::with(&[("large", ALL), ("small", FEW_RULES)]);
    operator.save(&[filter("users", "Xdp", 1), protection(json!({}))]);
    let many = mitigation(&filter("many", "Xdp", 20));
    operator.index.set_mitigations(vec![mitigation(&filter("plain", "Xdp", 1)), many.clone()]);
    operator.plan();
    assert!(operator.has("large").unwrap().contains(&"many 1".to_owned()));
    assert_eq!(operator.has("small"), names(&["plain 1", "guard 1", "users 1"]));
    assert_eq!(reasons(&operator, &many).len(), 1);
    assert!(operator.planned.rejections.is_empty());
}

#[test]
fn a_node_that_loses_the_room_for_a_mitigation_still_gets_other_policies() {
    let mut operator = Operator::with(&[("a", ALL), ("b", ALL)]);
    operator.save(&[filter("users", "Xdp", 1), protection(json!({}))]);
    operator.index.set_mitigations(vec![mitigation(&filter("many", "Xdp", 20))]);
    operator.plan();
    operator.index.set_node("b", Node { capabilities: FEW_RULES, ..Node::default() });
    operator.save(&[filter("users", "Xdp", 2), protection(json!({}))]);
    assert_eq!(operator.has("b"), names(&["guard 1", "users 2"]));
    assert_eq!(operator.has("a"), names(&["many 1", "guard 1", "users 2"]));
}

#[test]
fn a_mitigation_beyond_the_limit_on_patterns_displaces_nothing() {
    let mut operator = Operator::with(&[("edge", ALL)]);
    operator.save(&[with_names("users", 64), protection(json!({}))]);
    let dns = mitigation(&with_names("dns", 1));
    operator.index.set_mitigations(vec![dns.clone()]);
    operator.plan();
    assert_eq!(operator.has("edge"), names(&["guard 1", "users 1"]));
    assert!(operator.planned.rejections.is_empty() && operator.planned.degraded["edge"].missing.len() == 1);
    assert!(reasons(&operator, &dns)[0].contains("cannot be added"));
}

#[test]
fn a_protection_keeps_its_never_drop_set_and_reports_a_missing_one() {
    let mut operator = Operator::with(&[("edge", ALL)]);
    let guard = protection(json!({"sets": ["partners"]}));
    operator.save(std::slice::from_ref(&guard));
    assert_eq!(operator.planned.rejections.values().next().map(|why| why.reason), Some(Reason::UnknownSet));
    operator.save(&[guard.clone(), set("partners", 1, 0)]);
    operator.save(&[guard]);
    assert!(
        operator.planned.rejections.is_empty() && operator.planned.snapshot.sets.contains_key("partners")
    );
}

#[test]
fn a_protection_keeps_its_previous_generation_until_a_new_never_drop_set_has_contents() {
    let mut operator = Operator::with(&[("edge", ALL)]);
    operator.save(&[protection(json!({}))]);

    let edited = protection(json!({"sets": ["partners"]}));
    let mut unread = set("partners", 0, 0);
    unread["spec"] = json!({"files": ["partners.txt"]});
    for _restart in 0..2 {
        operator.save(&[edited.clone(), unread.clone()]);
        assert_eq!(operator.has("edge"), names(&["guard 1"]));
        assert_eq!(operator.plan_of("edge").unwrap().standby.len(), 1, "the defences stay on");
        let Problem { reason: why, .. } = operator.planned.rejections.values().next().unwrap();
        assert_eq!(*why, Reason::UnknownSet);
        let stored = crate::stored::index::decode(&operator.index.state().encode()).unwrap();
        operator.index = Index::restore(stored);
    }

    operator.save(&[edited, set("partners", 1, 0)]);
    assert_eq!(operator.has("edge"), names(&["guard 2"]));
    assert!(operator.planned.rejections.is_empty());
}

#[test]
fn a_large_fleet_shares_the_sampling_budget() {
    let nodes: Vec<String> = (0..5_000).map(|number| format!("node-{number}")).collect();
    let mut operator = Operator::with(&nodes.iter().map(|node| (node.as_str(), ALL)).collect::<Vec<_>>());
    operator.save(&[protection(json!({}))]);
    assert_eq!(operator.plan_of("node-7").map(|plan| plan.sampling.samples_per_second), Some(16));
}

#[test]
fn a_protection_reports_that_its_sets_have_no_room() {
    let mut operator = Operator::with(&[("edge", Capabilities { set_prefixes: 8, ..ALL })]);
    for (prefixes, fits) in [(9, false), (2, true)] {
        operator.save(&[protection(json!({"sets": ["partners"]})), set("partners", prefixes, 0)]);
        let guard = operator.planned.snapshot.classes.values().flat_map(|class| &class.filters).next();
        let reasons = reasons(&operator, guard.expect("the protection"));
        assert_eq!(operator.plan_of("edge").map(|plan| plan.standby.len()), Some(usize::from(fits)));
        assert_eq!(reasons.iter().any(|why| why.contains("standby defences are off")), !fits, "{reasons:?}");
        assert_eq!(operator.planned.rejections.is_empty(), fits);
    }
}
