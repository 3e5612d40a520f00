//! Begins, advances and ends the rollout of an index entry.

use std::collections::BTreeMap;

use sluice_policy::{Filter, Gates, ObjectRef, Rollout, Share};

use crate::entry::IndexEntry;
use crate::monotonic::Monotonic;
use crate::node::KnownNode;
use crate::rollout::{
    NodeObservation, NodePhase, Phase, Progress, RolloutCommand, RolloutContext, RolloutSummary,
    TargetedCommand, WaveCutoff,
};
use crate::rollout_state::RolloutState;

/// Generations start at 1.
const NO_GENERATION: i64 = 0;

impl RolloutState {
    /// Returns the initial state of an object that was recreated under the same name. Nodes keep the old object's version until
    /// the new rollout reaches them.
    pub(crate) fn in_place_of(other: &IndexEntry, uid: &str) -> Option<RolloutState> {
        let previous_version = other.settled()?;
        let rollout = previous_version.rollout.as_ref().or(other.deletion_rollout())?;
        Some(RolloutState::starting_from(previous_version, uid, rollout.clone()))
    }

    /// Returns a state in which all nodes have another object's filter as the previous version of the object `uid`.
    fn starting_from(previous_version: &Filter, uid: &str, rollout: Rollout) -> RolloutState {
        // The old generation is meaningless, because the new object starts counting again.
        let object =
            ObjectRef { uid: uid.to_owned(), generation: NO_GENERATION, ..previous_version.object.clone() };
        RolloutState {
            target: Some(NO_GENERATION),
            progress: Progress {
                phase: Phase::RolledBack(None),
                reach: WaveCutoff::default(),
                ..Progress::done()
            },
            rollout,
            previous: Some(Box::new(Filter { object, ..previous_version.clone() })),
        }
    }

    /// Summarizes the rollout for the status.
    pub fn summary(
        &self,
        uid: &str,
        observations: &[NodeObservation],
        awaits_other_rollout: bool,
        now: Monotonic,
    ) -> RolloutSummary {
        RolloutContext { awaits_other_rollout, ..self.context(uid, None) }.summary(
            &self.progress,
            observations,
            now,
        )
    }

    /// Returns the one-based wave that will update `node`, and the number of waves. Returns `None` if the rollout has ended or
    /// has reached the node.
    pub fn wave_of(&self, uid: &str, observations: &[NodeObservation], node: &str) -> Option<(usize, usize)> {
        if matches!(self.progress.phase, Phase::RolledBack(_) | Phase::Done) {
            return None;
        }
        self.context(uid, None).wave_of(&self.progress, observations, node)
    }

    pub fn max_unreachable(&self) -> Share {
        self.rollout.max_unreachable
    }

    fn context<'a>(&'a self, policy: &'a str, command: Option<RolloutCommand>) -> RolloutContext<'a> {
        RolloutContext {
            rollout: &self.rollout,
            policy,
            is_new: self.previous.is_none(),
            is_deletion: self.target.is_none(),
            command,
            awaits_other_rollout: false,
        }
    }
}

impl IndexEntry {
    /// Returns the version on the nodes that no unfinished rollout has reached.
    pub(crate) fn settled(&self) -> Option<&Filter> {
        match &self.rollout {
            Some(rollout_state) if rollout_state.progress.phase != Phase::Done => {
                rollout_state.previous.as_deref()
            }
            _ => self.active_filter(),
        }
    }

    /// Makes a renamed filter the previous version of this new one. A rollout that has begun keeps its progress.
    pub(crate) fn roll_out_from(&mut self, old: &Filter) {
        let without_waves = || Rollout {
            canary: None,
            steps: Vec::new(),
            gates: Gates::default(),
            max_unreachable: Share::Percent(1),
            auto_rollback: false,
            confirm_timeout: None,
        };
        let start =
            RolloutState::starting_from(old, &self.uid, old.rollout.clone().unwrap_or_else(without_waves));
        self.rollout = Some(match self.rollout.take() {
            Some(begun) => RolloutState { previous: start.previous, ..begun },
            None => start,
        });
    }

    /// Returns the version that an abort restores.
    pub(crate) fn previous(&self) -> Option<&Filter> {
        self.rollout.as_ref()?.previous.as_deref()
    }

    /// Whether a deletion of this filter is rolled out in waves.
    pub(crate) fn leaves_in_waves(&self) -> bool {
        self.deletion_rollout().is_some()
    }

    /// Returns the rollout settings for a deletion. After a rollback, the active version may have none, so the settings of the
    /// last rollout apply.
    fn deletion_rollout(&self) -> Option<&Rollout> {
        let last = self.rollout.as_ref().map(|rollout_state| &rollout_state.rollout);
        self.active_filter()?.rollout.as_ref().or(last)
    }

    /// Whether the newest version was rolled back.
    pub(crate) fn is_rolled_back(&self) -> bool {
        let newest = self.last_valid.as_ref().map(|policy| policy.object().generation);
        self.rollout.as_ref().is_some_and(|rollout_state| {
            matches!(rollout_state.progress.phase, Phase::RolledBack(_))
                && rollout_state.target.is_some()
                && rollout_state.target == newest
        })
    }

    /// Whether the object was deleted, and no rollout is still removing it from nodes.
    pub(crate) fn has_left(&self) -> bool {
        self.deleted
            && self.rollout.as_ref().is_none_or(|rollout_state| rollout_state.progress.phase == Phase::Done)
    }

    /// Parses the rollout annotations.
    pub fn commands(&self) -> impl Iterator<Item = Result<TargetedCommand, String>> {
        self.rollout_command.iter().flat_map(|text| text.lines()).map(str::parse)
    }

    /// Returns the short hash of the version that is rolling out, or was rolled out last.
    pub fn target_hash(&self) -> Option<String> {
        let target = self.rollout.as_ref()?.target?;
        let version = self.filters().find(|filter| filter.object.generation == target)?;
        Some(sluice_compile::filter_hash(version).short())
    }

    /// Returns the command for the version that is rolling out, or was rolled out last.
    fn command(&self) -> Option<RolloutCommand> {
        let target = self.rollout.as_ref()?.target?;
        let applies = |targeted: &TargetedCommand| {
            targeted.generation() == Some(target) || self.target_hash().as_ref() == Some(&targeted.version)
        };
        self.commands().flatten().filter(applies).map(|targeted| targeted.command).max()
    }

    /// Returns the rollout state for `newest`, starting a new rollout if that version is new. `newest` is `None` for a deleted
    /// object.
    pub(crate) fn rolling_to(
        &self,
        newest: Option<&Filter>,
        nodes: &[KnownNode],
        now: Monotonic,
    ) -> Option<RolloutState> {
        let target = newest.map(|filter| filter.object.generation);
        let settings = match newest {
            Some(newest) => newest.rollout.as_ref()?,
            None => self.deletion_rollout()?,
        };
        // A deletion never rolls back, because no object is left on which a user could promote it.
        let rollout =
            Rollout { auto_rollback: settings.auto_rollback && target.is_some(), ..settings.clone() };

        if let Some(current) = &self.rollout {
            if current.target == target {
                return Some(current.clone());
            }
            // If only the rollout settings changed, the progress stays. A different canary selector restarts the rollout instead.
            let keeps_progress = current.is_under_way()
                && has_same_contents(newest, self.active_filter())
                && (current.progress.phase == Phase::Done || current.rollout.canary == rollout.canary);
            if keeps_progress {
                let mut next = RolloutState { target, rollout, ..current.clone() };
                if !has_same_waves(&current.rollout, &next.rollout) {
                    let observations = next.pending_observations(newest, nodes);
                    next.progress = next.context(&self.uid, None).resume(&next.progress, &observations, now);
                }
                return Some(next);
            }
        }

        let previous = self.settled();
        let mut next = RolloutState {
            target,
            progress: Progress::done(),
            rollout,
            previous: previous.cloned().map(Box::new),
        };
        if !has_same_contents(newest, previous) {
            let observations = next.pending_observations(newest, nodes);
            next.progress = next.context(&self.uid, None).begin(&observations, now);
        }
        Some(next)
    }

    /// Marks the rollout as done if it has no previous version.
    pub(crate) fn assume_rolled_out(&mut self) {
        let Some(rollout_state) = &mut self.rollout else { return };
        if rollout_state.previous.is_none()
            && rollout_state.is_under_way()
            && rollout_state.progress.phase != Phase::Done
        {
            rollout_state.progress = Progress::done();
        }
    }

    /// Uses the target as the previous version if none is known, so that an abort keeps the filter active.
    pub(crate) fn assume_previous(&mut self) {
        let Some(RolloutState { target: Some(target), previous: None, .. }) = self.rollout else { return };
        let version = self.filters().find(|filter| filter.object.generation == target).cloned();
        if let Some(rollout_state) = &mut self.rollout {
            rollout_state.previous = version.map(Box::new);
        }
    }

    /// Returns the time of the last wave or rollback, in Unix milliseconds.
    pub(crate) fn moved_at(&self) -> Option<Monotonic> {
        self.rollout.as_ref().map(|rollout_state| rollout_state.progress.since)
    }

    /// Whether any reached node has yet to report on the version.
    pub(crate) fn is_unanswered(&self, observations: &[NodeObservation]) -> bool {
        let Some(rollout_state) = &self.rollout else { return false };
        rollout_state.context(&self.uid, None).is_unanswered(&rollout_state.progress, observations)
    }

    /// Steps the rollout. Returns true if its progress changed.
    pub(crate) fn observe(
        &mut self,
        observations: &[NodeObservation],
        awaits_other_rollout: bool,
        now: Monotonic,
    ) -> bool {
        let command = self.command();
        let Some(rollout_state) = &mut self.rollout else { return false };
        let context = RolloutContext { awaits_other_rollout, ..rollout_state.context(&self.uid, command) };
        let next = context.step(&rollout_state.progress, observations, now);
        let moved = next != rollout_state.progress;
        rollout_state.progress = next;
        moved
    }

    /// Returns the end of the current hold, in Unix milliseconds.
    pub(crate) fn holds_until(&self) -> Option<Monotonic> {
        let rollout_state = self.rollout.as_ref()?;
        rollout_state.context(&self.uid, None).holds_until(&rollout_state.progress)
    }
}

impl RolloutState {
    /// Returns an observation for each node that either version selects, as if none had reported yet.
    fn pending_observations<'a>(
        &self,
        newest: Option<&Filter>,
        nodes: &[KnownNode<'a>],
    ) -> Vec<NodeObservation<'a>> {
        let is_selected = |node: &&KnownNode| {
            let mut versions = newest.into_iter().chain(self.previous.as_deref());
            versions.any(|version| version.nodes.matches(node.labels))
        };
        nodes.iter().filter(is_selected).map(|node| pending_observation(node, &self.rollout)).collect()
    }

    /// Whether the rollout is neither a deletion nor rolled back. A rollout that is done also counts.
    pub(crate) fn is_under_way(&self) -> bool {
        self.target.is_some() && !matches!(self.progress.phase, Phase::RolledBack(_))
    }
}

fn pending_observation<'a>(node: &KnownNode<'a>, rollout: &Rollout) -> NodeObservation<'a> {
    NodeObservation {
        name: node.name,
        canary: is_canary(rollout, node.labels),
        state: NodePhase::Pending,
        packets: None,
        ns_per_packet: None,
    }
}

/// Whether two versions are equal apart from their metadata and rollout settings.
fn has_same_contents(left: Option<&Filter>, right: Option<&Filter>) -> bool {
    let without_metadata =
        |filter: &Filter| Filter { object: ObjectRef::default(), rollout: None, ..filter.clone() };
    left.map(without_metadata) == right.map(without_metadata)
}

fn has_same_waves(left: &Rollout, right: &Rollout) -> bool {
    left.steps.iter().map(|step| step.nodes).eq(right.steps.iter().map(|step| step.nodes))
}

pub(crate) fn is_canary(rollout: &Rollout, labels: &BTreeMap<String, String>) -> bool {
    rollout.canary.as_ref().is_some_and(|canary| canary.matches(labels))
}
