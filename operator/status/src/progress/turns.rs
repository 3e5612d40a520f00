//! Describes the nodes that wait for their turn to attach a policy.

use sluice_index::Monotonic;
use sluice_proto::v1::VerdictStage;

use crate::input::StatusInput;
use crate::nodes::registry::NodeRegistry;

/// Returns the text to append to a condition's message. It is empty if no node waits.
pub fn remark(input: &StatusInput, registry: &NodeRegistry, now: Monotonic) -> String {
    let holders = &registry.turn_holders;
    let Some(first_holder) = holders.first() else { return String::new() };
    let results = input
        .nodes
        .iter()
        .filter_map(|expected| registry.nodes().get(&*expected.node)?.policies.get(&input.uid));
    let waiting = results.filter(|result| result.stage() == VerdictStage::Accepted).count();
    if waiting == 0 {
        return String::new();
    }
    let is_lost = |name: &&String| registry.nodes().get(*name).is_some_and(|node| node.is_unreachable(now));
    let turn = match holders.iter().find(is_lost) {
        Some(lost) => format!("{lost} has not returned from its turn: restore or remove that node"),
        None => format!("{first_holder} has the turn"),
    };
    format!("; nodes attach in turns, because that can reset their links ({waiting} left; {turn})")
}
