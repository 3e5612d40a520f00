//! Tests of the precompiled plans that take over when filters expire.

use serde_json::{Value, json};
use sluice_index::Capabilities;
use sluice_plan::Hash;
use sluice_proto::MAX_SUCCESSORS;

use super::capability_tests::{ALL, OLD_KERNEL, Operator, filter, names};

/// Makes the filter expire at this Unix time in seconds.
fn until(second: i64, mut filter: Value) -> Value {
    let at = jiff::Timestamp::from_second(second).expect("a timestamp");
    filter["spec"]["expiresAt"] = json!(at.to_string());
    filter
}

impl Operator {
    /// Advances the clock and plans again, without any edit.
    fn comes_to(&mut self, now: i64) {
        assert!(self.index.set_time(now), "a filter expires");
        self.plan();
    }

    /// Returns the hash of the node's plan, and the start time and hash of each successor.
    fn succession(&self, node: &str, now: i64) -> (Hash, Vec<(i64, Hash)>) {
        let (_, plan) = self.agreed.plan_of(node).expect("a plan");
        let (plan, next) = self.agreed.succession(plan, now);
        (plan.hash, next.into_iter().map(|(at, plan)| (at, plan.hash)).collect())
    }
}

#[test]
fn precompiled_plans_equal_those_compiled_after_each_expiry() {
    let nodes: [(&str, Capabilities); 2] = [("new", ALL), ("older", OLD_KERNEL)];
    let mut operator = Operator::with(&nodes);
    let [brief, longer] = [until(1, filter("brief", "Xdp", 1)), until(2, filter("longer", "Xdp", 2))];
    operator.save(&[brief, filter("edge", "Xdp", 3), longer]);
    assert_eq!(operator.has("new"), names(&["brief 1", "edge 1", "longer 1"]));
    let foreseen = nodes.map(|(node, _)| [0, 1000, 2000].map(|now| operator.succession(node, now)));
    for (now, left) in [(1000, &["edge 1", "longer 1"][..]), (2000, &["edge 1"])] {
        operator.comes_to(now);
        assert_eq!((operator.has("new"), operator.has("older")), (names(left), names(left)));
        let fleet_plan = nodes.map(|(node, _)| operator.succession(node, now));
        assert_eq!(fleet_plan, foreseen.clone().map(|of_node| of_node[now as usize / 1000].clone()));
    }
    assert!(operator.planned.successors.is_empty());
}

#[test]
fn an_expiry_time_does_not_change_the_current_plan() {
    let plain = filter("edge", "Xdp", 2);
    let plan = |filter: &Value| {
        let mut operator = Operator::with(&[("new", ALL)]);
        operator.save(std::slice::from_ref(filter));
        let plans = operator.planned.classes.values().cloned().collect::<Vec<_>>();
        (plans, operator.planned.successors.is_empty())
    };
    let (plans, none) = plan(&plain);
    assert_eq!((plans.len(), none), (1, true));
    let (ending, none) = plan(&until(1, plain));
    assert_eq!((ending.len(), none), (2, false));
    assert!(ending.contains(&plans[0]), "the expiry time is not in the plan");
}

#[test]
fn only_the_next_expiries_are_precompiled() {
    let mut operator = Operator::with(&[("new", ALL)]);
    let filters: Vec<Value> = (1..=6).map(|at| until(at, filter(&format!("f{at}"), "Xdp", 1))).collect();
    operator.save(&filters);
    let moments = |operator: &Operator, now| {
        operator.succession("new", now).1.into_iter().map(|(at, _)| at).collect::<Vec<_>>()
    };
    assert_eq!(moments(&operator, 0), (1..=MAX_SUCCESSORS as i64).map(|at| at * 1000).collect::<Vec<_>>());
    operator.comes_to(3000);
    assert_eq!(moments(&operator, 3000), [4000, 5000, 6000]);
    assert_eq!(operator.has("new"), names(&["f4 1", "f5 1", "f6 1"]));
}

#[test]
fn degraded_plans_also_have_successors() {
    let mut operator = Operator::with(&[("new", ALL), ("old", OLD_KERNEL)]);
    let brief = until(1, filter("brief", "Xdp", 1));
    let out = filter("out", "TcEgress", 1);
    operator.save(&[brief.clone(), filter("edge", "Xdp", 1), out.clone()]);
    assert_eq!(operator.has("old"), names(&["brief 1", "edge 1"]), "the reduced plan");
    let (_, next) = operator.succession("old", 0);
    assert_eq!(operator.succession("old", 1000), (next[0].1, vec![]));
    operator.save(&[brief, filter("edge", "TcIngress", 1), out]);
    assert_eq!(operator.has("old"), names(&["brief 1", "edge 1"]), "the last good one");
    assert_eq!(operator.succession("old", 0).1, next);
    operator.comes_to(1000);
    assert_eq!(operator.has("old"), names(&["edge 1"]));
    assert_eq!(operator.succession("old", 1000), (next[0].1, vec![]), "it equals the precompiled plan");
}
