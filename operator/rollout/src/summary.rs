//! What is said of a rollout.

use crate::gates::{Failure, named};
use crate::progress::{Phase, Progress, RolloutContext};
use crate::{NodeObservation, NodePhase};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RolloutSummary {
    pub phase: Phase,
    /// Counted from 1, with how many there are.
    pub wave: (usize, usize),
    /// Nodes that have the version, and all that are to.
    pub updated: (usize, usize),
    /// What it waits for, or why it was taken back.
    pub message: String,
    /// When the hold will be over, in Unix milliseconds.
    pub until: Option<i64>,
}

impl RolloutContext<'_> {
    /// `progress` is what was made of these nodes' words by now.
    pub fn summary(&self, progress: &Progress, nodes: &[NodeObservation], now: i64) -> RolloutSummary {
        let reached: Vec<&NodeObservation> = self.reached(progress, nodes).collect();
        let has = reached.iter().filter(|node| node.state == NodePhase::Programmed).count();
        let waves = self.waves().len();
        let until = self.holds_until(progress).filter(|until| *until > now);
        let message = match &progress.phase {
            Phase::Advancing | Phase::Holding { .. } => {
                self.on_its_way(progress, nodes, (&reached, has), until.is_some())
            }
            Phase::Paused => "paused by annotation: resume, promote or abort it".to_owned(),
            Phase::Halted(gate) => {
                let found = match self.failure(progress, nodes) {
                    Some(failure) => format!("does not hold: {}", failure.found),
                    None => "did not hold, and not all nodes of the wave have answered since".to_owned(),
                };
                format!("{gate} {found}; promote or abort it, or save another version")
            }
            Phase::RolledBack(None) => {
                format!("taken back by annotation: promote it, or save another version{}", going_back(nodes))
            }
            Phase::RolledBack(Some(Failure { gate, found })) => {
                let back = going_back(nodes);
                format!("{gate} did not hold: {found}; promote it, or save another version{back}")
            }
            Phase::Done => String::new(),
        };
        RolloutSummary {
            phase: progress.phase.clone(),
            wave: ((progress.wave + 1).min(waves), waves),
            updated: (has, nodes.len()),
            message,
            until,
        }
    }

    /// `has` of the nodes that the wave `reached` have it. It `is_watched` as long as its wave holds.
    fn on_its_way(
        &self,
        progress: &Progress,
        nodes: &[NodeObservation],
        (reached, has): (&[&NodeObservation], usize),
        is_watched: bool,
    ) -> String {
        if progress.waits() {
            return "nodes refused it together with other new versions, and it begins again once they have answered to \
                    those"
                .to_owned();
        }
        let all = reached.len();
        let is_held_up = || self.gives_way(progress) && self.is_complete(progress, nodes);
        let said = match progress.phase {
            Phase::Holding { .. } if is_watched => {
                format!("all {all} nodes of the wave have it and are watched")
            }
            Phase::Holding { .. } if is_held_up() => {
                format!(
                    "all {all} nodes of the wave have it, and the next waits for answers to other new versions"
                )
            }
            _ => format!("{has} of the wave's {all} nodes have it"),
        };
        let silent = if is_watched { None } else { self.waits(reached, nodes.len()) };
        let said = [Some(said), silent, self.blind(progress, nodes)];
        said.into_iter().flatten().collect::<Vec<_>>().join("; ")
    }

    fn waits(&self, reached: &[&NodeObservation], all: usize) -> Option<String> {
        let silent: Vec<String> = reached
            .iter()
            .filter(|node| matches!(node.state, NodePhase::Unreachable(_)))
            .map(|node| node.name.to_owned())
            .collect();
        (silent.len() > self.may_be_silent(reached.len(), all))
            .then(|| format!("waits for silent nodes: {}", named(&silent)))
    }
}

/// As long as not all of them have the version before again.
fn going_back(nodes: &[NodeObservation]) -> String {
    let back = nodes.iter().filter(|node| node.state == NodePhase::Programmed).count();
    if back == nodes.len() {
        return String::new();
    }
    format!("; {back} of {} nodes have the version before again", nodes.len())
}
