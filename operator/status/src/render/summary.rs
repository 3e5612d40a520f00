//! The node and interface summaries that several kinds have in their status.

use sluice_crds::{FailingNode, InterfaceSummary, NodeSummary};

use crate::progress::{NodeCounts, NodeProblem};

/// The schema's limit on the length of a message.
pub const MESSAGE_CHARS: usize = 1024;

pub fn interface_summary(counts: &NodeCounts) -> Option<InterfaceSummary> {
    let NodeCounts { interfaces_desired: desired, interfaces_ready: ready, .. } = *counts;
    (desired > 0).then_some(InterfaceSummary { desired, ready })
}

pub fn node_summary(counts: &NodeCounts) -> NodeSummary {
    NodeSummary {
        desired: counts.desired,
        accepted: counts.desired - counts.rejected - counts.unreachable,
        programmed: counts.programmed,
        rejected: counts.rejected,
        unreachable: counts.unreachable,
        summary: format!("{}/{}", counts.programmed, counts.desired),
        failing: counts
            .failing
            .iter()
            .map(|NodeProblem { node, problem }| FailingNode {
                node: node.clone(),
                reason: problem.reason.to_string(),
                message: problem.message.chars().take(MESSAGE_CHARS).collect(),
            })
            .collect(),
    }
}
