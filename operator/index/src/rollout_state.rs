//! The rollout state of one filter, which determines the nodes that get the new version and the version that the others keep.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sluice_policy::{Filter, ObjectRef, Rollout, Share};
use sluice_rollout::{
    NodeObservation, NodePhase, Phase, Progress, RolloutContext, RolloutSummary, TargetedCommand, WaveCutoff,
};

use crate::entry::IndexEntry;
use crate::node::KnownNode;

/// Generations count from 1.
const NO_GENERATION: i64 = 0;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutState {
    /// Generation of the version that goes out; none once the object is gone.
    #[serde(rename = "to")]
    pub target: Option<i64>,
    pub progress: Progress,
    pub(crate) rollout: Rollout,
    /// What nodes have that it does not reach; none if there was nothing before.
    #[serde(rename = "former")]
    pub(crate) previous: Option<Box<Filter>>,
}

impl RolloutState {
    /// Of an object that takes the place of another of its name: until its own version reaches a node, that keeps the
    /// other's.
    pub(crate) fn in_place_of(other: &IndexEntry, uid: &str) -> Option<RolloutState> {
        let former = other.settled()?;
        // Its generation says nothing here: the new object counts its own.
        let object = ObjectRef { uid: uid.to_owned(), generation: NO_GENERATION, ..former.object.clone() };
        Some(RolloutState {
            target: Some(NO_GENERATION),
            progress: Progress {
                phase: Phase::RolledBack(None),
                reach: WaveCutoff::default(),
                ..Progress::done()
            },
            rollout: former.rollout.as_ref().or(other.leaves_by())?.clone(),
            previous: Some(Box::new(Filter { object, ..former.clone() })),
        })
    }

    /// How far the version has come, by what nodes say.
    pub fn summary(
        &self,
        uid: &str,
        seen: &[NodeObservation],
        others_turn: bool,
        now: i64,
    ) -> RolloutSummary {
        RolloutContext { others_turn, ..self.going(uid, None) }.summary(&self.progress, seen, now)
    }

    /// Which wave will draw a node in, counted from 1, and how many there are; none where that is not to be said.
    pub fn wave_of(&self, uid: &str, seen: &[NodeObservation], node: &str) -> Option<(usize, usize)> {
        let goes_on = !matches!(self.progress.phase, Phase::RolledBack(_) | Phase::Done);
        goes_on.then(|| self.going(uid, None).wave_of(&self.progress, seen, node)).flatten()
    }

    /// Nodes that may be silent.
    pub fn max_unreachable(&self) -> Share {
        self.rollout.max_unreachable
    }

    fn going<'a>(&'a self, policy: &'a str, command: Option<TargetedCommand>) -> RolloutContext<'a> {
        let command =
            command.filter(|command| Some(command.generation) == self.target).map(|command| command.command);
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
    /// The version that is, or goes on being, in force on all nodes that no newer one reaches.
    pub(crate) fn settled(&self) -> Option<&Filter> {
        match &self.rollout {
            Some(rollout_state) if rollout_state.progress.phase != Phase::Done => {
                rollout_state.previous.as_deref()
            }
            _ => self.active_filter(),
        }
    }

    /// What an abort brings back.
    pub(crate) fn previous(&self) -> Option<&Filter> {
        self.rollout.as_ref()?.previous.as_deref()
    }

    /// Whether it stays in force without its object, until waves have taken it off all nodes.
    pub(crate) fn leaves_in_waves(&self) -> bool {
        self.leaves_by().is_some()
    }

    /// The version that nodes go back to may have had no rollout: then it is that of the last one that went out.
    fn leaves_by(&self) -> Option<&Rollout> {
        let last = self.rollout.as_ref().map(|rollout_state| &rollout_state.rollout);
        self.active_filter()?.rollout.as_ref().or(last)
    }

    /// The newest version is not to be tried again.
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

    /// What the annotation of the object says, or what is wrong with it.
    pub fn ordered(&self) -> Option<Result<TargetedCommand, String>> {
        self.rollout_command.as_ref().map(|text| text.parse())
    }

    /// The rollout of the version that may be in force now: a new one where that is new. `newest` is none once the object
    /// is gone.
    pub(crate) fn rolling_to(
        &self,
        newest: Option<&Filter>,
        nodes: &[KnownNode],
        now: i64,
    ) -> Option<RolloutState> {
        let target = newest.map(|filter| filter.object.generation);
        let planned = self.active_filter();
        let rollout = newest.map_or(self.leaves_by(), |newest| newest.rollout.as_ref())?.clone();
        // Without the object there is nobody to promote what was taken back.
        let rollout = Rollout { auto_rollback: rollout.auto_rollback && target.is_some(), ..rollout };
        match &self.rollout {
            Some(rollout_state) if rollout_state.target == target => return Some(rollout_state.clone()),
            // Only how it goes out has changed. Other canaries are another beginning.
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

    /// All nodes are to have the version that goes out, unless there is one before it.
    pub(crate) fn assume_rolled_out(&mut self) {
        let Some(rollout_state) = &mut self.rollout else { return };
        if rollout_state.previous.is_none()
            && rollout_state.is_under_way()
            && rollout_state.progress.phase != Phase::Done
        {
            rollout_state.progress = Progress::done();
        }
    }

    /// What was before it is not known, so it is what an abort goes back to.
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

    /// When it last came to more nodes, or was taken off them, in Unix milliseconds.
    pub(crate) fn moved_at(&self) -> Option<i64> {
        self.rollout.as_ref().map(|rollout_state| rollout_state.progress.since)
    }

    /// Whether nodes that it has come to have yet to say what they make of it.
    pub(crate) fn is_unanswered(&self, seen: &[NodeObservation]) -> bool {
        let Some(rollout_state) = &self.rollout else { return false };
        rollout_state.going(&self.uid, None).is_unanswered(&rollout_state.progress, seen)
    }

    /// Takes the rollout on, or back. True if it moved.
    pub(crate) fn observe(&mut self, seen: &[NodeObservation], others_turn: bool, now: i64) -> bool {
        let order = self.ordered().and_then(Result::ok);
        let Some(rollout_state) = &mut self.rollout else { return false };
        let going = RolloutContext { others_turn, ..rollout_state.going(&self.uid, order) };
        let next = going.step(&rollout_state.progress, seen, now);
        let moved = next != rollout_state.progress;
        rollout_state.progress = next;
        moved
    }

    /// When its hold is over, in Unix milliseconds.
    pub(crate) fn holds_until(&self) -> Option<i64> {
        let rollout_state = self.rollout.as_ref()?;
        rollout_state.going(&self.uid, None).holds_until(&rollout_state.progress)
    }
}

impl RolloutState {
    /// Whether the node is to have either version.
    fn concerns(&self, newest: Option<&Filter>, node: &KnownNode) -> bool {
        let mut either = newest.into_iter().chain(self.previous.as_deref());
        either.any(|one| one.nodes.matches(node.labels))
    }

    fn is_under_way(&self) -> bool {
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

/// Whether they do the same, however they go out.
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
