//! Begins, advances and ends the rollout of an index entry.

use std::collections::BTreeMap;

use sluice_policy::{Filter, Gates, ObjectRef, Rollout, Share};

use crate::entry::IndexEntry;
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
        let former = other.settled()?;
        Some(RolloutState::starting_from(former, uid, former.rollout.as_ref().or(other.leaves_by())?.clone()))
    }

    /// Returns a state in which all nodes have another object's filter as the previous version of the object `uid`.
    fn starting_from(former: &Filter, uid: &str, rollout: Rollout) -> RolloutState {
        // The old generation is meaningless, because the new object starts counting again.
        let object = ObjectRef { uid: uid.to_owned(), generation: NO_GENERATION, ..former.object.clone() };
        RolloutState {
            target: Some(NO_GENERATION),
            progress: Progress {
                phase: Phase::RolledBack(None),
                reach: WaveCutoff::default(),
                ..Progress::done()
            },
            rollout,
            previous: Some(Box::new(Filter { object, ..former.clone() })),
        }
    }

    /// Summarizes the rollout for the status.
    pub fn summary(
        &self,
        uid: &str,
        seen: &[NodeObservation],
        others_turn: bool,
        now: i64,
    ) -> RolloutSummary {
        RolloutContext { others_turn, ..self.going(uid, None) }.summary(&self.progress, seen, now)
    }

    /// Returns the one-based wave that will update `node`, and the number of waves. Returns `None` if the rollout has ended or
    /// has reached the node.
    pub fn wave_of(&self, uid: &str, seen: &[NodeObservation], node: &str) -> Option<(usize, usize)> {
        let goes_on = !matches!(self.progress.phase, Phase::RolledBack(_) | Phase::Done);
        goes_on.then(|| self.going(uid, None).wave_of(&self.progress, seen, node)).flatten()
    }

    pub fn max_unreachable(&self) -> Share {
        self.rollout.max_unreachable
    }

    fn going<'a>(&'a self, policy: &'a str, command: Option<RolloutCommand>) -> RolloutContext<'a> {
        RolloutContext {
            rollout: &self.rollout,
            policy,
            is_new: self.previous.is_none(),
            is_deletion: self.target.is_none(),
            command,
            others_turn: false,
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
        let at_once = || Rollout {
            canary: None,
            steps: Vec::new(),
            gates: Gates::default(),
            max_unreachable: Share::Percent(1),
            auto_rollback: false,
            confirm_timeout: None,
        };
        let start = RolloutState::starting_from(old, &self.uid, old.rollout.clone().unwrap_or_else(at_once));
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
        self.leaves_by().is_some()
    }

    /// Returns the rollout settings for a deletion. After a rollback, the active version may have none, so the settings of the
    /// last rollout apply.
    fn leaves_by(&self) -> Option<&Rollout> {
        let last = self.rollout.as_ref().map(|rollout_state| &rollout_state.rollout);
        self.active_filter()?.rollout.as_ref().or(last)
    }

    /// Whether the newest version was rolled back.
    pub(crate) fn is_rolled_back(&self) -> bool {
        let newest = self.last_valid.as_ref().map(|good| good.object().generation);
        self.rollout.as_ref().is_some_and(|rollout_state| {
            matches!(rollout_state.progress.phase, Phase::RolledBack(_))
                && rollout_state.target.is_some()
                && rollout_state.target == newest
        })
    }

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

    /// Returns the command for that version.
    fn command(&self) -> Option<RolloutCommand> {
        let target = self.rollout.as_ref()?.target?;
        let applies = |one: &TargetedCommand| {
            one.generation() == Some(target) || self.target_hash().as_ref() == Some(&one.version)
        };
        self.commands().flatten().filter(applies).map(|one| one.command).max()
    }

    /// Returns the rollout state for `newest`, starting a new rollout if that version is new. `newest` is `None` for a deleted
    /// object.
    pub(crate) fn rolling_to(
        &self,
        newest: Option<&Filter>,
        nodes: &[KnownNode],
        now: i64,
    ) -> Option<RolloutState> {
        let target = newest.map(|filter| filter.object.generation);
        let planned = self.active_filter();
        let rollout = newest.map_or(self.leaves_by(), |newest| newest.rollout.as_ref())?.clone();
        // A deletion never rolls back, because no object is left on which a user could promote it.
        let rollout = Rollout { auto_rollback: rollout.auto_rollback && target.is_some(), ..rollout };
        match &self.rollout {
            Some(rollout_state) if rollout_state.target == target => return Some(rollout_state.clone()),
            // Only the rollout settings changed, so keep the progress. A different canary selector restarts the rollout instead.
            Some(rollout_state)
                if rollout_state.is_under_way()
                    && is_same(newest, planned)
                    && (rollout_state.progress.phase == Phase::Done
                        || rollout_state.rollout.canary == rollout.canary) =>
            {
                let mut next = RolloutState { target, rollout, ..rollout_state.clone() };
                if !has_same_waves(&rollout_state.rollout, &next.rollout) {
                    let concerned = nodes.iter().filter(|node| next.concerns(newest, node));
                    let seen: Vec<NodeObservation> =
                        concerned.map(|node| unheard(node, &next.rollout)).collect();
                    next.progress = next.going(&self.uid, None).resume(&next.progress, &seen, now);
                }
                return Some(next);
            }
            _ => {}
        }
        let former = self.settled();
        let mut rollout_state = RolloutState {
            target,
            progress: Progress::done(),
            rollout,
            previous: former.cloned().map(Box::new),
        };
        if !is_same(newest, former) {
            let concerned = nodes.iter().filter(|node| rollout_state.concerns(newest, node));
            let seen: Vec<NodeObservation> =
                concerned.map(|node| unheard(node, &rollout_state.rollout)).collect();
            rollout_state.progress = rollout_state.going(&self.uid, None).begin(&seen, now);
        }
        Some(rollout_state)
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
        let to = self
            .rollout
            .as_ref()
            .filter(|rollout_state| rollout_state.previous.is_none())
            .and_then(|rollout_state| rollout_state.target);
        let version = self.filters().find(|filter| Some(filter.object.generation) == to).cloned();
        if let Some((rollout_state, version)) = self.rollout.as_mut().zip(version) {
            rollout_state.previous = Some(Box::new(version));
        }
    }

    /// Returns the time of the last wave or rollback, in Unix milliseconds.
    pub(crate) fn moved_at(&self) -> Option<i64> {
        self.rollout.as_ref().map(|rollout_state| rollout_state.progress.since)
    }

    /// Whether any reached node has yet to report on the version.
    pub(crate) fn is_unanswered(&self, seen: &[NodeObservation]) -> bool {
        let Some(rollout_state) = &self.rollout else { return false };
        rollout_state.going(&self.uid, None).is_unanswered(&rollout_state.progress, seen)
    }

    /// Steps the rollout. Returns true if its progress changed.
    pub(crate) fn observe(&mut self, seen: &[NodeObservation], others_turn: bool, now: i64) -> bool {
        let command = self.command();
        let Some(rollout_state) = &mut self.rollout else { return false };
        let going = RolloutContext { others_turn, ..rollout_state.going(&self.uid, command) };
        let next = going.step(&rollout_state.progress, seen, now);
        let moved = next != rollout_state.progress;
        rollout_state.progress = next;
        moved
    }

    /// Returns the end of the current hold, in Unix milliseconds.
    pub(crate) fn holds_until(&self) -> Option<i64> {
        let rollout_state = self.rollout.as_ref()?;
        rollout_state.going(&self.uid, None).holds_until(&rollout_state.progress)
    }
}

impl RolloutState {
    /// Whether either version selects the node.
    fn concerns(&self, newest: Option<&Filter>, node: &KnownNode) -> bool {
        let mut either = newest.into_iter().chain(self.previous.as_deref());
        either.any(|one| one.nodes.matches(node.labels))
    }

    pub(crate) fn is_under_way(&self) -> bool {
        self.target.is_some() && !matches!(self.progress.phase, Phase::RolledBack(_))
    }
}

fn unheard<'a>(node: &KnownNode<'a>, rollout: &Rollout) -> NodeObservation<'a> {
    NodeObservation {
        name: node.name,
        canary: is_canary(rollout, node.labels),
        state: NodePhase::Pending,
        packets: None,
        ns_per_packet: None,
    }
}

/// Whether two versions are equal apart from their metadata and rollout settings.
fn is_same(one: Option<&Filter>, other: Option<&Filter>) -> bool {
    let bare = |filter: &Filter| Filter { object: ObjectRef::default(), rollout: None, ..filter.clone() };
    one.map(bare) == other.map(bare)
}

fn has_same_waves(one: &Rollout, other: &Rollout) -> bool {
    one.steps.iter().map(|step| step.nodes).eq(other.steps.iter().map(|step| step.nodes))
}

pub(crate) fn is_canary(rollout: &Rollout, labels: &BTreeMap<String, String>) -> bool {
    rollout.canary.as_ref().is_some_and(|canary| canary.matches(labels))
}
