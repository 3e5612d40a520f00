//! Status input of an XdpFilter.

use sluice_index::rollout::{Phase, RolloutSummary};
use sluice_lint::Warning;
use sluice_policy::{Mode, Share};
use sluice_problem::{Problem, Reason};

#[derive(Clone, Debug, Default)]
pub struct FilterInfo {
    pub rules: u32,
    /// `None` if no generation was ever valid.
    pub mode: Option<Mode>,
    /// Lint warnings about the active generation.
    pub warnings: Vec<Warning>,
    /// When it expired, in Unix milliseconds.
    pub expired_at: Option<i64>,
    pub rollout: Option<RolloutInfo>,
}

/// The state of a rollout for the status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RolloutInfo {
    /// The generation of the current or last rollout. `None` for a deletion.
    pub generation: Option<i64>,
    /// The short hash of that generation.
    pub hash: Option<String>,
    pub summary: RolloutSummary,
    /// The parse error of the rollout annotation.
    pub command_error: Option<String>,
    pub max_unreachable: Share,
}

impl RolloutInfo {
    /// Returns the problem of a rollout that is not done.
    pub(crate) fn unfinished_condition(&self) -> Option<Problem> {
        let reason = match self.summary.phase {
            Phase::Advancing | Phase::Holding { .. } => Reason::RollingOut,
            Phase::Paused => Reason::Paused,
            Phase::Halted(_) => Reason::Halted,
            Phase::RolledBack(_) => Reason::RolledBack,
            Phase::Done => return None,
        };
        Some(Problem::new(reason, self.message()))
    }

    /// Whether the object was deleted, so that the waves remove the filter.
    pub(crate) fn is_deletion(&self) -> bool {
        self.generation.is_none()
    }

    pub fn wave(&self) -> String {
        let (wave, waves) = self.summary.wave;
        format!("{wave}/{waves}")
    }

    /// Describes the rollout's state. The first part marks a deletion, and the last reports an invalid annotation.
    pub fn message(&self) -> String {
        let RolloutSummary { phase, message, until, .. } = &self.summary;
        let mut progress = match phase {
            Phase::Advancing | Phase::Holding { .. } => format!("wave {}: {message}", self.wave()),
            _ => message.clone(),
        };
        if let Some(until) = until.and_then(|until| jiff::Timestamp::from_millisecond(until.0).ok()) {
            progress.push_str(&format!(" until {until:.0}"));
        }

        let mut parts = Vec::new();
        if self.is_deletion() {
            parts.push("deletion in progress");
        }
        if !progress.is_empty() {
            parts.push(&progress);
        }
        if let Some(error) = &self.command_error {
            parts.push(error);
        }
        parts.join("; ")
    }
}
