//! Summarizes a rollout for the status.

use crate::monotonic::Monotonic;
use crate::rollout::failure::{Failure, Gate};
use crate::rollout::gates::short_list;
use crate::rollout::progress::{Phase, Progress, RolloutContext};
use crate::rollout::{NodeObservation, NodePhase};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RolloutSummary {
    pub phase: Phase,
    /// The one-based current wave and the number of waves.
    pub wave: (usize, usize),
    /// The number of updated nodes and the number of selected nodes.
    pub updated: (usize, usize),
    /// Describes what the rollout is waiting for, or why it was rolled back.
    pub message: String,
    /// The end of the current hold.
    pub until: Option<Monotonic>,
    /// The wave waits for unreachable nodes.
    pub is_blocked: bool,
}

impl RolloutContext<'_> {
    /// Summarizes `progress`, which must already reflect these observations.
    pub fn summary(&self, progress: &Progress, nodes: &[NodeObservation], now: Monotonic) -> RolloutSummary {
        let reached: Vec<&NodeObservation> = self.reached(progress, nodes).collect();
        let updated = reached.iter().filter(|node| node.state == NodePhase::Programmed).count();
        let waves = self.waves().len();
        let until = self.holds_until(progress).filter(|until| *until > now);
        let message = match &progress.phase {
            Phase::Advancing | Phase::Holding { .. } => {
                self.describe_wave(progress, nodes, &reached, updated, until.is_some())
            }
            Phase::Paused => {
                "paused by annotation: resume, promote or abort it with kubectl sluice rollout".to_owned()
            }
            Phase::Halted(gate) => self.describe_halt(*gate, progress, nodes),
            Phase::RolledBack(None) => {
                format!(
                    "rolled back by annotation: promote it, or apply a new generation{}",
                    describe_rollback(nodes)
                )
            }
            Phase::RolledBack(Some(Failure { gate, found: description })) => {
                let rollback = describe_rollback(nodes);
                format!("{gate} failed: {description}; promote it, or apply a new generation{rollback}")
            }
            Phase::Done => String::new(),
        };
        RolloutSummary {
            phase: progress.phase.clone(),
            wave: ((progress.wave + 1).min(waves), waves),
            updated: (updated, nodes.len()),
            message,
            until,
            is_blocked: until.is_none() && self.has_too_many_unreachable(progress, nodes),
        }
    }

    fn describe_halt(&self, gate: Gate, progress: &Progress, nodes: &[NodeObservation]) -> String {
        let description = match self.failure(progress, nodes) {
            Some(failure) => failure.found,
            None => "some nodes of the wave have not reported since".to_owned(),
        };
        // A deleted object cannot be annotated or edited.
        let fix = if self.is_deletion {
            "to delete it from all nodes now, run kubectl sluice confirm-deletion"
        } else {
            "promote or abort it, or apply a new generation"
        };
        format!("{gate} failed: {description}; {fix}")
    }

    /// Describes the current wave. `updated` of the `reached` nodes have confirmed the change.
    fn describe_wave(
        &self,
        progress: &Progress,
        nodes: &[NodeObservation],
        reached: &[&NodeObservation],
        updated: usize,
        is_holding: bool,
    ) -> String {
        if progress.waits() {
            return "nodes rejected it together with other changes; it is retried after the nodes report on those"
                .to_owned();
        }
        let total = reached.len();
        let mut message = if self.is_deletion {
            format!("removed from {updated} of {total} nodes")
        } else {
            format!("{updated} of {total} nodes updated")
        };
        // A wave can complete without these nodes, within maxUnreachable and maxRejects.
        let unreachable = names(reached, |state| matches!(state, NodePhase::Unreachable(_)));
        let rejecting = names(reached, |state| {
            matches!(state, NodePhase::Rejected(_) | NodePhase::RejectedWithOthers(_))
        });
        for (label, nodes) in [("unreachable", &unreachable), ("rejected by", &rejecting)] {
            if !nodes.is_empty() {
                message.push_str(&format!(" ({label}: {})", short_list(nodes)));
            }
        }
        let is_yielding = || self.waits_for_others(progress) && self.is_complete(progress, nodes);
        let state = match progress.phase {
            _ if is_holding => Some("holding"),
            Phase::Holding { .. } if is_yielding() => {
                Some("the next wave waits for nodes to report on other changes")
            }
            _ if self.has_too_many_unreachable(progress, nodes) => Some("waiting for unreachable nodes"),
            _ => None,
        };
        // The state comes last, because the status appends the end of the hold.
        let mut parts = vec![message];
        parts.extend(self.unevaluated_gate(progress, nodes));
        parts.extend(state.map(str::to_owned));
        parts.join("; ")
    }
}

fn names(nodes: &[&NodeObservation], is_wanted: fn(&NodePhase) -> bool) -> Vec<String> {
    nodes.iter().filter(|node| is_wanted(&node.state)).map(|node| node.name.to_owned()).collect()
}

/// Describes the progress of a rollback. Empty once all nodes have the previous generation.
fn describe_rollback(nodes: &[NodeObservation]) -> String {
    let rolled_back = nodes.iter().filter(|node| node.state == NodePhase::Programmed).count();
    if rolled_back == nodes.len() {
        return String::new();
    }
    format!("; {rolled_back} of {} nodes have rolled back", nodes.len())
}
