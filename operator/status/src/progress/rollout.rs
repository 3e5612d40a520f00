//! Converts a node's reported state into an observation for a rollout.

use sluice_index::rollout::{NodeObservation, NodePhase, PacketRates};
use sluice_index::{Assigned, Monotonic};
use sluice_proto::v1::VerdictStage;

use crate::input::Expected;
use crate::nodes::counters::counters_of;
use crate::nodes::node::NodeState;
use crate::progress::on_node::NodeProgress;

/// Returns a node's state for its assigned version of a policy. The caller decides which rollout is to blame for a rejection.
pub fn observe<'a>(
    uid: &str,
    expected: &'a Expected,
    assigned: &Assigned,
    node: &NodeState,
    now: Monotonic,
) -> NodeObservation<'a> {
    NodeObservation {
        name: &expected.node,
        canary: assigned.canary,
        state: node_phase(uid, expected, node, now),
        packets: node.has_rates(now).then(|| packets(uid, node)),
        ns_per_packet: node.program.map(|program| program.ns_per_packet).filter(|ns| *ns > 0),
    }
}

/// Returns the time at which this process first saw the node's assigned version as programmed and confirmed.
pub fn programmed_since(uid: &str, expected: &Expected, node: &NodeState) -> Option<Monotonic> {
    let verdict = node.policies.get(uid)?;
    let is_programmed =
        Some(verdict.generation) == expected.generation && verdict.stage() == VerdictStage::Programmed;
    if !is_programmed || is_unconfirmed(uid, node) {
        return None;
    }
    node.policies.since(uid)
}

/// Whether the version awaits confirmation. A version that was confirmed earlier stays so while a later plan is pending.
fn is_unconfirmed(uid: &str, node: &NodeState) -> bool {
    node.unconfirmed_since
        .is_some_and(|trial_start| node.policies.since(uid).is_none_or(|loaded_at| loaded_at >= trial_start))
}

fn node_phase(uid: &str, expected: &Expected, node: &NodeState, now: Monotonic) -> NodePhase {
    // The node has not been sent the version, so its reports do not apply.
    if node.ahead.is_some() {
        return NodePhase::Pending;
    }
    if node.is_unreachable(now) {
        let may_be_cause = node.cut_off_by.as_ref().is_none_or(|uids| uids.contains(uid));
        // Without a time, the gate `maxUnreachable` does not blame this rollout for the node.
        let last_seen = (node.greeted && may_be_cause).then_some(node.last_seen);
        return NodePhase::Unreachable(last_seen);
    }

    match reported_state(uid, expected, node) {
        // An unconfirmed version stays pending, because a node can still send reports while its filter drops the operator's
        // replies.
        Some(NodePhase::Programmed) if is_unconfirmed(uid, node) => NodePhase::Pending,
        Some(phase) => phase,
        None => without_verdict(expected, node),
    }
}

/// Returns the reported state of this version, regardless of the rest of the plan.
fn reported_state(uid: &str, expected: &Expected, node: &NodeState) -> Option<NodePhase> {
    let has_plan = node.plan == Some((expected.plan, VerdictStage::Programmed));
    match (expected.generation, node.policies.get(uid)) {
        // The version also counts in an older plan, or if a newer plan was rejected, because those differ only in other policies.
        (Some(generation), Some(verdict)) if verdict.generation == generation => match verdict.stage() {
            VerdictStage::Programmed => Some(NodePhase::Programmed),
            // A rejection counts only in the current plan, because its cause may be gone from that one.
            VerdictStage::Rejected if has_plan => {
                Some(NodePhase::Rejected(format!("{}: {}", verdict.reason, verdict.detail)))
            }
            _ => None,
        },
        // The node must not have the policy, and does not report it.
        (None, None) if has_plan && expected.withheld.is_none() => Some(NodePhase::Programmed),
        _ => None,
    }
}

fn without_verdict(expected: &Expected, node: &NodeState) -> NodePhase {
    // A withheld version is not in the plan, so it cannot have caused the plan's rejection.
    if let Some(rejection) = &node.rejected
        && rejection.hash == expected.plan
        && expected.withheld.is_none()
    {
        return NodePhase::Rejected(rejection.problem.to_string());
    }
    match expected.withheld().unwrap_or(NodeProgress::Pending) {
        NodeProgress::Rejected(problem) => NodePhase::Rejected(problem.to_string()),
        NodeProgress::Programmed | NodeProgress::Pending | NodeProgress::Unreachable(_) => NodePhase::Pending,
    }
}

fn packets(uid: &str, node: &NodeState) -> PacketRates {
    let drops = counters_of(&node.counters, uid).filter(|(_, verdict, _)| *verdict == "drop");
    PacketRates {
        met: node.packets_per_second,
        dropped: drops.map(|(.., total)| total.packets_per_second).sum(),
        balanced: node.balanced_per_second,
        failed: node.failed_per_second,
    }
}
