//! The state machine that rolls out one version.

use serde::{Deserialize, Serialize};
use sluice_policy::{Rollout, Share};

use crate::monotonic::Monotonic;
use crate::rollout::command::RolloutCommand;
use crate::rollout::failure::{Failure, Gate};
use crate::rollout::waves::{Wave, WaveScope, waves};
use crate::rollout::{NodeObservation, NodePhase, WaveCutoff};

/// The inputs that describe the version being rolled out.
#[derive(Clone, Copy, Debug)]
pub struct RolloutContext<'a> {
    pub rollout: &'a Rollout,
    /// The policy's uid. It seeds the node order, so that different policies start on different nodes.
    pub policy: &'a str,
    /// The policy has no previous version.
    pub is_new: bool,
    /// The object was deleted, and the waves remove the filter.
    pub is_deletion: bool,
    /// The command that names this version's generation, if any.
    pub command: Option<RolloutCommand>,
    /// Nodes have not yet reported on new versions of other policies. A retried rollout waits for those reports.
    pub awaits_other_rollout: bool,
}

/// The state of a rollout. It is committed to the raft log as part of the index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub phase: Phase,
    /// The zero-based index of the current wave.
    pub wave: usize,
    pub reach: WaveCutoff,
    /// When the wave began.
    pub since: Monotonic,
    /// The rollout was restarted, because nodes rejected it together with new versions of other policies.
    #[serde(default, rename = "again")]
    pub retried: bool,
    #[serde(flatten)]
    pub baseline: Baseline,
}

/// The last observed ratios of the previous version, in parts per million.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Baseline {
    /// The share of all packets that the previous version dropped.
    pub drop_ratio_before: Option<u32>,
    /// The share of VIP packets that reached no backend.
    pub balancer_error_ratio_before: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The wave's nodes are applying the version.
    Advancing,
    /// The wave has been complete since this time.
    Holding {
        since: Monotonic,
    },
    Paused,
    /// The gate failed and `auto_rollback` is off. The rollout waits for the gate to pass or for a command.
    Halted(Gate),
    /// All nodes are assigned the previous version. `None` means that a user aborted the rollout.
    RolledBack(Option<Failure>),
    Done,
}

impl Progress {
    pub fn done() -> Progress {
        Progress {
            phase: Phase::Done,
            wave: 0,
            reach: WaveCutoff::ALL,
            since: Monotonic::default(),
            retried: false,
            baseline: Baseline::default(),
        }
    }

    /// Whether the rollout is waiting to start its first wave, as it does before a retry.
    pub fn waits(&self) -> bool {
        self.reach == WaveCutoff::default() && !matches!(self.phase, Phase::RolledBack(_) | Phase::Done)
    }

    /// Takes the version off all nodes, so that it can be tried again without the other policies' changes.
    fn await_retry(&self, now: Monotonic) -> Progress {
        Progress {
            phase: Phase::Advancing,
            wave: 0,
            reach: WaveCutoff::default(),
            since: now,
            retried: true,
            baseline: self.baseline,
        }
    }
}

impl RolloutContext<'_> {
    /// Starts the first wave that has nodes. Without any nodes, the rollout is done immediately.
    pub fn begin(&self, nodes: &[NodeObservation], now: Monotonic) -> Progress {
        let unstarted = Progress { reach: WaveCutoff::default(), ..Progress::done() };
        let begun = self.start_wave(&unstarted, 0, nodes, now);
        if self.command == Some(RolloutCommand::Promote) { self.promote(&begun, nodes, now) } else { begun }
    }

    /// Maps existing progress to changed wave settings. The result is the last wave whose nodes have all been reached. If there
    /// is none, the first wave starts, and it includes all nodes that were reached before. A rollout that is waiting to start
    /// keeps waiting.
    pub fn resume(&self, progress: &Progress, nodes: &[NodeObservation], now: Monotonic) -> Progress {
        if progress.waits() {
            return progress.clone();
        }
        let reached = progress.reach.count(self.policy, nodes);
        let adds_no_node = |wave: &&Wave| {
            wave.scope.reach(self.policy, nodes, progress.reach).count(self.policy, nodes) == reached
        };
        match self.waves().iter().take_while(adds_no_node).count() {
            0 => {
                Progress { baseline: progress.baseline, retried: progress.retried, ..self.begin(nodes, now) }
            }
            covered_waves => Progress { wave: covered_waves - 1, ..progress.clone() },
        }
    }

    /// Returns the progress that follows from the observations, which may be unchanged.
    pub fn step(&self, progress: &Progress, nodes: &[NodeObservation], now: Monotonic) -> Progress {
        let with_phase = |phase: Phase| Progress { phase, ..progress.clone() };
        match (&progress.phase, self.command) {
            (Phase::Done, Some(RolloutCommand::Abort)) => self.roll_back(progress, None, now),
            (Phase::Done, _) => progress.clone(),
            (_, Some(RolloutCommand::Promote)) => self.promote(progress, nodes, now),
            (Phase::RolledBack(_), _) => progress.clone(),
            (_, Some(RolloutCommand::Abort)) => self.roll_back(progress, None, now),
            (phase, command) => match self.failure(progress, nodes) {
                Some(failure) if !self.rollout.auto_rollback => with_phase(Phase::Halted(failure.gate)),
                Some(Failure { gate: Gate::Rejects, .. }) if self.is_in_doubt(progress, nodes) => {
                    progress.await_retry(now)
                }
                Some(failure) => self.roll_back(progress, Some(failure), now),
                None if command == Some(RolloutCommand::Pause) => with_phase(Phase::Paused),
                None if progress.waits() && self.waits_for_others(progress) => with_phase(Phase::Advancing),
                None if progress.waits() => self.start_wave(progress, 0, nodes, now),
                None => self.advance(progress, phase, nodes, now),
            },
        }
    }

    /// Whether any reached node has yet to report on the version.
    pub fn is_unanswered(&self, progress: &Progress, nodes: &[NodeObservation]) -> bool {
        self.reached(progress, nodes).any(|node| node.state == NodePhase::Pending)
    }

    pub fn reaches(&self, progress: &Progress, node: &str, canary: bool) -> bool {
        progress.reach.covers(self.policy, node, canary)
    }

    /// Returns the one-based wave that will update `node`, and the number of waves. Returns `None` if the node has been reached
    /// or is not in `nodes`.
    pub fn wave_of(
        &self,
        progress: &Progress,
        nodes: &[NodeObservation],
        node: &str,
    ) -> Option<(usize, usize)> {
        let node = nodes.iter().find(|observation| observation.name == node)?;
        if self.reaches(progress, node.name, node.canary) {
            return None;
        }

        let waves = self.waves();
        let next_wave = if progress.waits() { 0 } else { progress.wave + 1 };
        let mut reach = progress.reach;
        for (position, wave) in waves.iter().enumerate().skip(next_wave) {
            reach = wave.scope.reach(self.policy, nodes, reach);
            if reach.covers(self.policy, node.name, node.canary) {
                return Some((position + 1, waves.len()));
            }
        }
        None
    }

    pub(crate) fn reached<'s>(
        &self,
        progress: &Progress,
        nodes: &'s [NodeObservation<'s>],
    ) -> impl Iterator<Item = &'s NodeObservation<'s>> {
        nodes.iter().filter(|node| self.reaches(progress, node.name, node.canary))
    }

    pub(crate) fn waves(&self) -> Vec<Wave> {
        waves(self.rollout)
    }

    /// Returns the end of the current hold, if the rollout is holding.
    pub fn holds_until(&self, progress: &Progress) -> Option<Monotonic> {
        let Phase::Holding { since } = progress.phase else { return None };
        Some(since + self.hold_ms(progress))
    }

    fn hold_ms(&self, progress: &Progress) -> i64 {
        self.waves().get(progress.wave).map_or(0, |wave| wave.hold_ms)
    }

    /// Whether the next wave waits for other rollouts, so that a further rejection has only one possible cause.
    pub(crate) fn waits_for_others(&self, progress: &Progress) -> bool {
        progress.retried && self.awaits_other_rollout
    }

    /// Steps a rollout whose gates pass. It waits for the wave to complete, holds, and then starts the next wave.
    fn advance(
        &self,
        progress: &Progress,
        phase: &Phase,
        nodes: &[NodeObservation],
        now: Monotonic,
    ) -> Progress {
        // If the wave has lost all its nodes, another node must try the version before the next wave.
        if !nodes.is_empty() && self.reached(progress, nodes).next().is_none() {
            let reach = WaveScope::Step(Share::Count(1)).reach(self.policy, nodes, progress.reach);
            return Progress { phase: Phase::Advancing, reach, since: now, ..progress.clone() };
        }
        let complete = self.is_complete(progress, nodes);
        let hold_start = match phase {
            // If the clock was set back, restart the hold rather than extend it.
            Phase::Holding { since } => (*since).min(now),
            _ if complete => now,
            // Nodes also become pending when they receive an unrelated plan, which is no reason to leave the halt.
            Phase::Halted(_) => return progress.clone(),
            _ => return Progress { phase: Phase::Advancing, ..progress.clone() },
        };
        let hold_end = hold_start + self.hold_ms(progress);
        // A new leader must have reports from the whole wave before it advances.
        if !complete || now < hold_end || self.waits_for_others(progress) {
            return Progress { phase: Phase::Holding { since: hold_start }, ..progress.clone() };
        }
        self.start_wave(progress, progress.wave + 1, nodes, now)
    }

    /// Starts the first wave at or after index `from` that adds any nodes. If there is none, the rollout is done.
    fn start_wave(
        &self,
        progress: &Progress,
        from: usize,
        nodes: &[NodeObservation],
        now: Monotonic,
    ) -> Progress {
        let baseline = self.baseline(progress, nodes);
        let waves = self.waves();
        for (wave, Wave { scope, .. }) in waves.iter().enumerate().skip(from) {
            let reach = scope.reach(self.policy, nodes, progress.reach);
            if reach.count(self.policy, nodes) > progress.reach.count(self.policy, nodes) {
                let retried = progress.retried;
                return Progress { phase: Phase::Advancing, wave, reach, since: now, retried, baseline };
            }
        }
        Progress { wave: waves.len() - 1, since: now, baseline, ..Progress::done() }
    }

    /// Assigns the version to all nodes. The rollout is done once they all have been reached and none is pending.
    fn promote(&self, progress: &Progress, nodes: &[NodeObservation], now: Monotonic) -> Progress {
        let last_wave = self.waves().len() - 1;
        let on_all_nodes = Progress { wave: last_wave, reach: WaveCutoff::ALL, ..progress.clone() };
        let has_pending = nodes.iter().any(|node| node.state == NodePhase::Pending);
        match progress.phase {
            Phase::RolledBack(_) => Progress { phase: Phase::Advancing, since: now, ..on_all_nodes },
            _ if progress.reach != WaveCutoff::ALL => {
                Progress { phase: Phase::Advancing, since: now, ..on_all_nodes }
            }
            _ if has_pending => Progress { phase: Phase::Advancing, ..on_all_nodes },
            _ => Progress { phase: Phase::Done, ..on_all_nodes },
        }
    }

    fn roll_back(&self, progress: &Progress, failure: Option<Failure>, now: Monotonic) -> Progress {
        let phase = Phase::RolledBack(failure);
        Progress { phase, reach: WaveCutoff::default(), since: now, ..progress.clone() }
    }

    /// Whether no reached node is pending, and the unreachable ones are within the limit.
    pub(crate) fn is_complete(&self, progress: &Progress, nodes: &[NodeObservation]) -> bool {
        !self.is_unanswered(progress, nodes) && !self.has_too_many_unreachable(progress, nodes)
    }

    /// Whether too many of the reached nodes are unreachable.
    pub(crate) fn has_too_many_unreachable(&self, progress: &Progress, nodes: &[NodeObservation]) -> bool {
        let reached = || self.reached(progress, nodes);
        let unreachable = reached().filter(|node| matches!(node.state, NodePhase::Unreachable(_)));
        unreachable.count() > self.allowed_unreachable(reached().count(), nodes.len())
    }

    /// Returns how many of the `reached` nodes may be unreachable. At least one must respond before the rollout continues to
    /// other nodes.
    pub(crate) fn allowed_unreachable(&self, reached: usize, selected: usize) -> usize {
        let allowed = self.rollout.max_unreachable.at_most(selected);
        if reached < selected { allowed.min(reached.saturating_sub(1)) } else { allowed }
    }
}
