//! The trace contexts of edits. They are committed with the plans, so that every replica can pass them to its agents.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sluice_plan::Hash;

use crate::{Blob, ClassKey, State};

/// The traces of the edits that are propagating to each class.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traces {
    /// W3C `traceparent` values by class.
    classes: BTreeMap<ClassKey, Vec<String>>,
    /// Nodes whose name hashes to at most this value are traced.
    up_to: u64,
}

impl Blob for Traces {
    const KEY: &'static str = "traces";
}

impl Traces {
    /// Selects about `traced` of the fleet's `nodes`, always the same ones.
    pub fn new(classes: BTreeMap<ClassKey, Vec<String>>, traced: usize, nodes: usize) -> Traces {
        let share = u64::MAX / nodes.max(1) as u64;
        let up_to = if traced >= nodes { u64::MAX } else { share.saturating_mul(traced as u64) };
        Traces { classes, up_to }
    }

    pub fn is_empty(&self) -> bool {
        self.classes.is_empty()
    }

    fn of(&self, class: &ClassKey, node: &str) -> Vec<String> {
        if node_hash(node) > self.up_to {
            return Vec::new();
        }
        self.classes.get(class).cloned().unwrap_or_default()
    }
}

impl State {
    /// Returns the trace contexts for an update to this node.
    pub fn traces(&self, node: &str) -> Vec<String> {
        let Some(traces) = self.blob::<Traces>() else { return Vec::new() };
        self.node_class.get(node).map_or_default(|class| traces.of(class, node))
    }
}

fn node_hash(node: &str) -> u64 {
    let Hash(bytes) = Hash::of(node.as_bytes());
    bytes.iter().take(8).fold(0, |hash, byte| (hash << 8) | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traced_node_count_approximates_the_limit() {
        let class = ClassKey("c".to_owned());
        let traced = |wanted: usize, nodes: usize| {
            let classes = BTreeMap::from([(class.clone(), vec!["trace".to_owned()])]);
            let traces = Traces::new(classes, wanted, nodes);
            (0..nodes).filter(|index| !traces.of(&class, &format!("node-{index}")).is_empty()).count()
        };
        assert_eq!([traced(100, 1), traced(100, 100), traced(0, 50)], [1, 100, 0]);
        let of_many = traced(100, 5_000);
        assert!((60..=140).contains(&of_many), "{of_many}");
    }
}
