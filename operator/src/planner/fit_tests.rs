//! Tests the rule for what a node gets with generated histories of edits.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use sluice_crds::Kind;
use sluice_index::{Capabilities, ObjectKey};

use super::capability_tests::{ALL, OLD_KERNEL, Operator, filter, names, set, uses_set};
use super::mitigation_tests::{mitigation, protection};

const NODES: [(&str, Capabilities); 3] = [
    ("large", ALL),
    ("small", Capabilities { entries: 12, ..ALL }),
    ("old", Capabilities { entries: 16, ..OLD_KERNEL }),
];
const FILTERS: u8 = 6;
const MAX_RULES: u16 = 8;
/// The deletion guard counts no deletions together that are this far apart.
const STEP_MS: i64 = 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Version {
    rules: u16,
    hook: &'static str,
}

/// By filter name.
type Versions = BTreeMap<String, Version>;

fn fits(versions: &Versions, node: Capabilities) -> bool {
    let rules: u64 = versions.values().map(|version| u64::from(version.rules)).sum();
    rules <= node.entries && (node.tcx || versions.values().all(|version| version.hook == "Xdp"))
}

struct History {
    operator: Operator,
    random: StdRng,
    wanted: Versions,
    /// Every version so far, by name and generation.
    written: BTreeMap<(String, i64), Version>,
}

impl History {
    fn new(seed: u64) -> History {
        History {
            operator: Operator::with(&NODES),
            random: StdRng::seed_from_u64(seed),
            wanted: Versions::new(),
            written: BTreeMap::new(),
        }
    }

    /// Writes up to three filters, sometimes deletes one, and plans.
    fn step(&mut self, now: i64) {
        for _ in 0..self.random.random_range(1..=3) {
            let name = self.any_name();
            let hook = if self.random.random_bool(0.2) { "TcIngress" } else { "Xdp" };
            self.wanted.insert(name, Version { rules: self.random.random_range(1..=MAX_RULES), hook });
        }
        if self.random.random_bool(0.4) {
            let name = self.any_name();
            self.wanted.remove(&name);
        }

        let objects = self.wanted.iter().map(|(name, version)| filter(name, version.hook, version.rules));
        self.operator.index.set_time(now);
        self.operator.save(&Vec::from_iter(objects));
        for (name, version) in &self.wanted {
            let entry = &self.operator.index.state().entries[&ObjectKey::new(Kind::XdpFilter, "", name)];
            self.written.insert((name.clone(), entry.generation), *version);
        }
    }

    fn any_name(&mut self) -> String {
        format!("f{}", self.random.random_range(0..FILTERS))
    }

    fn running(&self, node: &str) -> Versions {
        let parts = self.operator.plan_of(node).into_iter().flat_map(|plan| plan.filters.parts);
        parts
            .map(|part| (part.policy.name.clone(), self.written[&(part.policy.name, part.policy.generation)]))
            .collect()
    }
}

#[test]
fn a_node_loses_no_wanted_filter_and_gets_every_change_that_fits() {
    for seed in 0..8 {
        let mut history = History::new(seed);
        for step in 0..15 {
            let running_before = NODES.map(|(node, _)| history.running(node));
            history.step(step * STEP_MS);

            for ((node, capabilities), before) in NODES.into_iter().zip(running_before) {
                let running = history.running(node);
                let context = format!("seed {seed}, step {step}, {node} runs {running:?}");
                assert!(fits(&running, capabilities), "{context}");
                assert!(running.keys().all(|name| history.wanted.contains_key(name)), "{context}");
                for (name, wanted) in &history.wanted {
                    assert!(
                        running.contains_key(name) || !before.contains_key(name),
                        "{context}: lost {name}"
                    );
                    let mut changed = running.clone();
                    changed.insert(name.clone(), *wanted);
                    assert!(changed == running || !fits(&changed, capabilities), "{context}: {name} fits");
                }
            }
        }
    }
}

#[test]
fn a_new_filter_takes_the_room_of_a_mitigation_only_on_the_node_that_is_full() {
    let mut operator = Operator::with(&NODES[..2]);
    operator.save(&[protection(json!({}))]);
    operator.index.set_mitigations(vec![mitigation(&filter("flood", "Xdp", 6))]);
    operator.plan();
    assert_eq!(operator.has("small"), names(&["flood 1", "guard 1"]));

    operator.save(&[protection(json!({})), filter("users", "Xdp", 8)]);
    assert_eq!(operator.has("small"), names(&["guard 1", "users 1"]));
    assert_eq!(operator.has("large"), names(&["flood 1", "guard 1", "users 1"]));
}

#[test]
fn a_node_still_gets_changes_after_the_set_of_its_earlier_filter_is_deleted() {
    let mut operator = Operator::with(&[("old", OLD_KERNEL)]);
    operator.save(&[uses_set("edge", "bad"), set("bad", 1, 0)]);
    let edited = filter("edge", "TcIngress", 1);
    operator.save(std::slice::from_ref(&edited));
    operator.save(&[edited, filter("more", "Xdp", 1)]);
    assert_eq!(operator.has("old"), names(&["edge 1", "more 1"]));
}
