//! Selects the statistics that accompany a node's counters in the admin API.

use std::collections::HashMap;

use sluice_status::NodeState;

/// The time at which the agent read the totals, in Unix milliseconds of the node's clock. Clients derive rates from it.
const MEASURED_AT: &str = "measured_at_ms";

/// Returns the node's statistics that the caller may see.
///
/// The statistics cover all tenants, so they need permission to list nodes. Every caller gets the time, if the agent reports it.
pub fn visible(node: &NodeState, sees_nodes: bool) -> HashMap<String, u64> {
    let mut stats = HashMap::new();
    if sees_nodes {
        stats.extend(node.stats.clone());
    }
    if node.measured_at > 0 {
        stats.insert(MEASURED_AT.to_owned(), node.measured_at.unsigned_abs());
    }
    stats
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_caller_gets_the_time_of_the_measurement() {
        let mut node = NodeState::default();
        node.stats.insert("packets".to_owned(), 7);
        assert!(visible(&node, false).is_empty());
        node.measured_at = 5_000;
        assert_eq!(visible(&node, false), HashMap::from([("measured_at_ms".to_owned(), 5_000)]));
        assert_eq!(visible(&node, true).len(), 2);
    }
}
