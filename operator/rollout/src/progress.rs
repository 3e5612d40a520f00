//! The state machine of one version.

use serde::{Deserialize, Serialize};
use sluice_policy::Rollout;

use crate::command::RolloutCommand;
use crate::gates::{Failure, Gate};
use crate::waves::{Wave, waves};
use crate::{NodeObservation, NodePhase, WaveCutoff};

/// A version that goes out, and how.
#[derive(Clone, Copy, Debug)]
pub struct RolloutContext<'a> {
    pub rollout: &'a Rollout,
    /// Its uid: two policies begin with different nodes.
    pub policy: &'a str,
    /// There was no version before.
    pub is_new: bool,
    /// The object was deleted, and the waves remove the filter.
    pub is_deletion: bool,
    /// Of this very version.
    pub command: Option<RolloutCommand>,
    /// Nodes have yet to say what they make of other versions. One that comes again waits for that.
    pub others_turn: bool,
}

/// How far it is. Agreed on by all replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub phase: Phase,
    /// Counted from 0.
    pub wave: usize,
    pub reach: WaveCutoff,
    /// When the wave began, in Unix milliseconds.
    pub since: i64,
    /// Nodes refused it together with other versions that were as new there: it begins, or began, once more.
    #[serde(default, rename = "again")]
    pub retried: bool,
    #[serde(flatten)]
    pub baseline: Baseline,
}

/// What the version before did where it was last, in millionths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Baseline {
    /// Of all packets, those that it dropped.
    pub drop_ratio_before: Option<u32>,
    /// Of those to virtual addresses, those that reached no backend.
    pub balancer_error_ratio_before: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The wave's nodes are getting it.
    Advancing,
    /// They have had it since then, in Unix milliseconds.
    Holding {
        since: i64,
    },
    Paused,
    /// The gate does not hold, and the rollout waits for it or for an order.
    Halted(Gate),
    /// The version before is to be in force everywhere; none: by order.
    RolledBack(Option<Failure>),
    Done,
}

impl Progress {
    pub fn done() -> Progress {
        let (phase, reach, baseline) = (Phase::Done, WaveCutoff::ALL, Baseline::default());
        Progress { phase, wave: 0, reach, since: 0, retried: false, baseline }
    }

    /// No node is to have it before its turn comes.
    pub fn waits(&self) -> bool {
        self.reach == WaveCutoff::default() && !matches!(self.phase, Phase::RolledBack(_) | Phase::Done)
    }

    fn step_aside(&self, now: i64) -> Progress {
        let (phase, reach) = (Phase::Advancing, WaveCutoff::default());
        Progress { phase, wave: 0, reach, since: now, retried: true, baseline: self.baseline }
    }
}

impl RolloutContext<'_> {
    /// The first wave that has nodes. Where there are none at all it is over before it begins.
    pub fn begin(&self, nodes: &[NodeObservation], now: i64) -> Progress {
        let nobody = Progress { reach: WaveCutoff::default(), ..Progress::done() };
        let begun = self.draw(&nobody, 0, nodes, now);
        if self.command == Some(RolloutCommand::Promote) { self.promote(&begun, nodes, now) } else { begun }
    }

    /// Where a version stands that went out by other waves so far: at the last one that has nobody left to draw in. If even the first
    /// has, that begins; it has all that were reached before. One that waits for its turn goes on waiting.
    pub fn resume(&self, progress: &Progress, nodes: &[NodeObservation], now: i64) -> Progress {
        let reached = progress.reach.count(self.policy, nodes);
        let is_drawn = |(kind, _): &&(Wave, i64)| {
            kind.reach(self.policy, nodes, progress.reach).count(self.policy, nodes) == reached
        };
        match self.waves().iter().take_while(is_drawn).count() {
            _ if progress.waits() => progress.clone(),
            0 => {
                Progress { baseline: progress.baseline, retried: progress.retried, ..self.begin(nodes, now) }
            }
            drawn => Progress { wave: drawn - 1, ..progress.clone() },
        }
    }

    /// What follows from what was heard; the same as before if nothing does.
    pub fn step(&self, progress: &Progress, nodes: &[NodeObservation], now: i64) -> Progress {
        let turned = |phase: Phase| Progress { phase, ..progress.clone() };
        match (&progress.phase, self.command) {
            (Phase::Done, Some(RolloutCommand::Abort)) => self.roll_back(progress, None, now),
            (Phase::Done, _) => progress.clone(),
            (_, Some(RolloutCommand::Promote)) => self.promote(progress, nodes, now),
            (Phase::RolledBack(_), _) => progress.clone(),
            (_, Some(RolloutCommand::Abort)) => self.roll_back(progress, None, now),
            (phase, order) => match self.failure(progress, nodes) {
                Some(failure) if !self.rollout.auto_rollback => turned(Phase::Halted(failure.gate)),
                Some(Failure { gate: Gate::Rejects, .. }) if self.is_in_doubt(progress, nodes) => {
                    progress.step_aside(now)
                }
                Some(failure) => self.roll_back(progress, Some(failure), now),
                None if order == Some(RolloutCommand::Pause) => turned(Phase::Paused),
                None if progress.waits() && self.gives_way(progress) => turned(Phase::Advancing),
                None if progress.waits() => self.draw(progress, 0, nodes, now),
                None => self.advance(progress, phase, nodes, now),
            },
        }
    }

    /// Whether nodes that it has come to have yet to say what they make of it.
    pub fn is_unanswered(&self, progress: &Progress, nodes: &[NodeObservation]) -> bool {
        self.reached(progress, nodes).any(|node| node.state == NodePhase::Pending)
    }

    pub fn reaches(&self, progress: &Progress, node: &str, canary: bool) -> bool {
        progress.reach.covers(self.policy, node, canary)
    }

    /// Which wave will draw a node in as things are now, counted from 1, and how many there are; none if one has, or if
    /// it is not among these nodes.
    pub fn wave_of(
        &self,
        progress: &Progress,
        nodes: &[NodeObservation],
        node: &str,
    ) -> Option<(usize, usize)> {
        let node = nodes.iter().find(|seen| seen.name == node)?;
        if self.reaches(progress, node.name, node.canary) {
            return None;
        }
        let (waves, mut reach) = (self.waves(), progress.reach);
        let begun = if progress.waits() { 0 } else { progress.wave + 1 };
        let to_come = waves.iter().enumerate().skip(begun);
        let drawn = to_come.map(|(wave, (kind, _))| {
            reach = kind.reach(self.policy, nodes, reach);
            (wave, reach)
        });
        let covers = |reach: WaveCutoff| reach.covers(self.policy, node.name, node.canary);
        drawn.filter(|(_, reach)| covers(*reach)).map(|(wave, _)| (wave + 1, waves.len())).next()
    }

    pub(crate) fn reached<'s>(
        &self,
        progress: &Progress,
        nodes: &'s [NodeObservation<'s>],
    ) -> impl Iterator<Item = &'s NodeObservation<'s>> {
        nodes.iter().filter(|node| self.reaches(progress, node.name, node.canary))
    }

    pub(crate) fn waves(&self) -> Vec<(Wave, i64)> {
        waves(self.rollout)
    }

    /// When the hold of the wave is over, if it holds.
    pub fn holds_until(&self, progress: &Progress) -> Option<i64> {
        let Phase::Holding { since } = progress.phase else { return None };
        Some(since.saturating_add(self.hold(progress)))
    }

    fn hold(&self, progress: &Progress) -> i64 {
        self.waves().get(progress.wave).map_or(0, |(_, hold)| *hold)
    }

    /// Whether its next wave waits for others: if nodes refuse that, it is clear what they refuse.
    pub(crate) fn gives_way(&self, progress: &Progress) -> bool {
        progress.retried && self.others_turn
    }

    fn advance(&self, progress: &Progress, phase: &Phase, nodes: &[NodeObservation], now: i64) -> Progress {
        let complete = self.is_complete(progress, nodes);
        let since = match phase {
            // A clock that was set back begins the hold anew instead of drawing it out.
            Phase::Holding { since } => (*since).min(now),
            _ if complete => now,
            // That nodes are sent another plan says nothing of this version.
            Phase::Halted(_) => return progress.clone(),
            _ => return Progress { phase: Phase::Advancing, ..progress.clone() },
        };
        let over = since.saturating_add(self.hold(progress));
        // Whoever comes to decide has to hear of all of them before it goes on.
        if !complete || now < over || self.gives_way(progress) {
            return Progress { phase: Phase::Holding { since }, ..progress.clone() };
        }
        self.draw(progress, progress.wave + 1, nodes, now)
    }

    /// Draws in the nodes of the first wave from this one on that has any of its own.
    fn draw(&self, progress: &Progress, from: usize, nodes: &[NodeObservation], now: i64) -> Progress {
        let baseline = self.before(progress, nodes);
        let waves = self.waves();
        for (wave, (kind, _)) in waves.iter().enumerate().skip(from) {
            let reach = kind.reach(self.policy, nodes, progress.reach);
            if reach.count(self.policy, nodes) > progress.reach.count(self.policy, nodes) {
                let retried = progress.retried;
                return Progress { phase: Phase::Advancing, wave, reach, since: now, retried, baseline };
            }
        }
        Progress { wave: waves.len() - 1, since: now, baseline, ..Progress::done() }
    }

    fn promote(&self, progress: &Progress, nodes: &[NodeObservation], now: i64) -> Progress {
        let last = self.waves().len() - 1;
        let all = Progress { wave: last, reach: WaveCutoff::ALL, ..progress.clone() };
        let pending = nodes.iter().any(|node| node.state == NodePhase::Pending);
        match progress.phase {
            Phase::RolledBack(_) => Progress { phase: Phase::Advancing, since: now, ..all },
            _ if progress.reach != WaveCutoff::ALL => Progress { phase: Phase::Advancing, since: now, ..all },
            _ if pending => Progress { phase: Phase::Advancing, ..all },
            _ => Progress { phase: Phase::Done, ..all },
        }
    }

    fn roll_back(&self, progress: &Progress, failure: Option<Failure>, now: i64) -> Progress {
        let phase = Phase::RolledBack(failure);
        Progress { phase, reach: WaveCutoff::default(), since: now, ..progress.clone() }
    }

    /// Every node of the wave that can be reached has it, and no more than allowed cannot.
    pub(crate) fn is_complete(&self, progress: &Progress, nodes: &[NodeObservation]) -> bool {
        let count =
            |is: fn(&NodePhase) -> bool| self.reached(progress, nodes).filter(|node| is(&node.state)).count();
        let silent = count(|word| matches!(word, NodePhase::Unreachable(_)));
        count(|word| *word == NodePhase::Pending) == 0
            && silent <= self.may_be_silent(count(|_| true), nodes.len())
    }

    /// Of those that it has `reached`: before it goes to others, at least one has to answer with it.
    pub(crate) fn may_be_silent(&self, reached: usize, all: usize) -> usize {
        let allowed = self.rollout.max_unreachable.at_most(all);
        if reached < all { allowed.min(reached.saturating_sub(1)) } else { allowed }
    }
}
