//! Tests that Sluice's own filters and sets fit beside the most that users may have.

use std::assert_matches;

use serde_json::{Value, json};
use sluice_index::Capabilities;
use sluice_policy::BLOCK_LIST;

use super::capability_tests::{ALL, Operator, filter, set, uses_set};
use super::mitigation_tests::{mitigation, protection};

fn list(number: u8, prefixes: u8) -> [Value; 2] {
    let name = format!("list-{number:02}");
    [set(&name, prefixes, 0), uses_set(&name, &name)]
}

/// Returns 64 filters with 32 sets and 64 non-terminal rules, a protection and a block.
fn full_node() -> Vec<Value> {
    let mut limits = filter("limits", "Xdp", 64);
    for rule in limits["spec"]["rules"].as_array_mut().expect("rules") {
        rule["action"] = json!("RateLimit");
        rule["rateLimit"] = json!({"packetsPerSecond": 5, "burst": 5, "per": "Source", "banFor": "1h"});
    }
    let lists = (0..32).flat_map(|number| list(number, 40 - number));
    let plain = (0..31).map(|number| filter(&format!("plain-{number}"), "Xdp", 1));
    let own =
        [protection(json!({"sets": ["list-31"]})), set(BLOCK_LIST, 1, 0), uses_set(BLOCK_LIST, BLOCK_LIST)];
    lists.chain(plain).chain([limits]).chain(own).collect()
}

#[test]
fn defences_mitigations_bans_and_blocks_fit_on_a_full_node() {
    let mut operator = Operator::with(&[("edge", ALL)]);
    let challenge = |number| {
        let mut flood = filter(&format!("flood-{number}"), "Xdp", 0);
        flood["spec"]["rules"] =
            json!([{"name": "syn", "action": "Challenge", "match": {"protocols": ["TCP"]}}]);
        mitigation(&flood)
    };
    operator.index.set_mitigations((0..32).map(challenge).collect());
    operator.save(&full_node());
    assert_eq!((&operator.planned.rejections, &operator.planned.unfit), (&[].into(), &[].into()));
    let plan = operator.plan_of("edge").expect("a plan");
    assert_eq!((plan.filters.parts.len(), plan.standby.len()), (64 + 2 + 32, 1));
    let inlined = operator.agreed.sets.keys().filter(|name| !plan.sets.contains(name));
    assert_eq!(Vec::from_iter(inlined), ["list-27", "list-28", "list-29", "list-30"]);
}

#[test]
fn a_set_too_many_is_rejected_and_displaces_nothing() {
    let mut operator = Operator::with(&[("edge", ALL)]);
    let mut objects = full_node();
    objects.retain(|object| object["metadata"]["name"] != "plain-0");
    operator.save(&objects);
    let before = operator.plan_of("edge");
    objects.extend(list(32, 1));
    operator.save(&objects);
    assert!(operator.plan_of("edge") == before);
    let rejections = Vec::from_iter(operator.planned.rejections.values());
    assert_matches!(rejections[..], [problem] if problem.message.contains("list-32: brings the node to 33"));
}

#[test]
fn a_list_that_the_node_does_not_get_leaves_the_defences_on() {
    for sizes in [&[2, 9][..], &[9]] {
        let mut operator = Operator::with(&[("edge", Capabilities { set_prefixes: 8, ..ALL })]);
        for prefixes in sizes {
            operator.save(&[&list(0, *prefixes)[..], &[protection(json!({}))]].concat());
            assert_eq!(operator.plan_of("edge").expect("a plan").standby.len(), 1, "{sizes:?}");
        }
    }
}
