//! The node and interface summaries that several kinds have in their status.

use sluice_crds::{FailingNode, InterfaceSummary, NodeSummary};

use crate::progress::NodeCounts;

/// The schema's limit on the length of a message.
pub const MESSAGE_CHARS: usize = 1024;

pub fn interface_summary(state: &NodeCounts) -> Option<InterfaceSummary> {
    let NodeCounts { interfaces_desired: desired, interfaces_ready: ready, .. } = *state;
    (desired > 0).then_some(InterfaceSummary { desired, ready })
}

pub fn node_summary(state: &NodeCounts) -> NodeSummary {
    NodeSummary {
        desired: state.desired,
        accepted: state.desired - state.rejected - state.unreachable,
        programmed: state.programmed,
        rejected: state.rejected,
        unreachable: state.unreachable,
        summary: format!("{}/{}", state.programmed, state.desired),
        failing: state
            .failing
            .iter()
            .map(|(node, reason, message)| FailingNode {
                node: node.clone(),
                reason: reason.clone(),
                message: message.chars().take(MESSAGE_CHARS).collect(),
            })
            .collect(),
    }
}
