//! A filter with a rollout on its way to the nodes: which of them have the newest version, and what the others have.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sluice_policy::{Filter, ObjectRef, Rollout, Share};
use sluice_rollout::{Going, OrderedFor, Phase, Progress, Reach, Seen, Standing, Word};

use crate::class::KnownNode;
use crate::held::Held;

/// Generations count from 1.
const NO_GENERATION: i64 = 0;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rolling {
    /// Generation of the version that goes out; none once the object is gone.
    pub to: Option<i64>,
    pub progress: Progress,
    pub(crate) rollout: Rollout,
    /// What nodes have that it does not reach; none if there was nothing before.
    pub(crate) former: Option<Box<Filter>>,
}

impl Rolling {
    /// Of an object that takes the place of another of its name: until its own version reaches a node, that keeps the
    /// other's.
    pub(crate) fn in_place_of(other: &Held, uid: &str) -> Option<Rolling> {
        let former = other.settled()?;
        // Its generation says nothing here: the new object counts its own.
        let object = ObjectRef { uid: uid.to_owned(), generation: NO_GENERATION, ..former.object.clone() };
        Some(Rolling {
            to: Some(NO_GENERATION),
            progress: Progress {
                phase: Phase::RolledBack(None),
                reach: Reach::default(),
                ..Progress::done()
            },
            rollout: former.rollout.as_ref().or(other.leaves_by())?.clone(),
            former: Some(Box::new(Filter { object, ..former.clone() })),
        })
    }

    /// How far the version has come, by what nodes say.
    pub fn standing(&self, uid: &str, seen: &[Seen], others_turn: bool, now: i64) -> Standing {
        Going { others_turn, ..self.going(uid, None) }.standing(&self.progress, seen, now)
    }

    /// Which wave will draw a node in, counted from 1, and how many there are; none where that is not to be said.
    pub fn wave_of(&self, uid: &str, seen: &[Seen], node: &str) -> Option<(usize, usize)> {
        let goes_on = !matches!(self.progress.phase, Phase::RolledBack(_) | Phase::Done);
        goes_on.then(|| self.going(uid, None).wave_of(&self.progress, seen, node)).flatten()
    }

    /// Nodes that may be silent.
    pub fn max_unreachable(&self) -> Share {
        self.rollout.max_unreachable
    }

    fn going<'a>(&'a self, policy: &'a str, order: Option<OrderedFor>) -> Going<'a> {
        let order = order.filter(|order| Some(order.generation) == self.to).map(|order| order.order);
        Going { rollout: &self.rollout, policy, is_new: self.former.is_none(), order, others_turn: false }
    }
}

impl Held {
    /// The version that is, or goes on being, in force on all nodes that no newer one reaches.
    pub(crate) fn settled(&self) -> Option<&Filter> {
        match &self.rolling {
            Some(rolling) if rolling.progress.phase != Phase::Done => rolling.former.as_deref(),
            _ => self.filter_in_force(),
        }
    }

    /// What an abort brings back.
    pub(crate) fn former(&self) -> Option<&Filter> {
        self.rolling.as_ref()?.former.as_deref()
    }

    /// Whether it stays in force without its object, until waves have taken it off all nodes.
    pub(crate) fn leaves_in_waves(&self) -> bool {
        self.leaves_by().is_some()
    }

    /// The version that nodes go back to may have had no rollout: then it is that of the last one that went out.
    fn leaves_by(&self) -> Option<&Rollout> {
        let last = self.rolling.as_ref().map(|rolling| &rolling.rollout);
        self.filter_in_force()?.rollout.as_ref().or(last)
    }

    /// The newest version is not to be tried again.
    pub(crate) fn is_taken_back(&self) -> bool {
        let newest = self.good.as_ref().map(|good| good.object().generation);
        self.rolling.as_ref().is_some_and(|rolling| {
            matches!(rolling.progress.phase, Phase::RolledBack(_))
                && rolling.to.is_some()
                && rolling.to == newest
        })
    }

    pub(crate) fn has_left(&self) -> bool {
        self.gone && self.rolling.as_ref().is_none_or(|rolling| rolling.progress.phase == Phase::Done)
    }

    /// What the annotation of the object says, or what is wrong with it.
    pub fn ordered(&self) -> Option<Result<OrderedFor, String>> {
        self.order.as_ref().map(|text| text.parse())
    }

    /// The rollout of the version that may be in force now: a new one where that is new. `newest` is none once the object
    /// is gone.
    pub(crate) fn rolling_to(
        &self,
        newest: Option<&Filter>,
        nodes: &[KnownNode],
        now: i64,
    ) -> Option<Rolling> {
        let to = newest.map(|filter| filter.object.generation);
        let planned = self.filter_in_force();
        let rollout = newest.map_or(self.leaves_by(), |newest| newest.rollout.as_ref())?.clone();
        // Without the object there is nobody to promote what was taken back.
        let rollout = Rollout { auto_rollback: rollout.auto_rollback && to.is_some(), ..rollout };
        match &self.rolling {
            Some(rolling) if rolling.to == to => return Some(rolling.clone()),
            // Only how it goes out has changed. Other canaries are another beginning.
            Some(rolling)
                if rolling.is_under_way()
                    && is_same(newest, planned)
                    && (rolling.progress.phase == Phase::Done
                        || rolling.rollout.canary == rollout.canary) =>
            {
                let mut next = Rolling { to, rollout, ..rolling.clone() };
                if !has_same_waves(&rolling.rollout, &next.rollout) {
                    let concerned = nodes.iter().filter(|node| next.concerns(newest, node));
                    let seen: Vec<Seen> = concerned.map(|node| unheard(node, &next.rollout)).collect();
                    next.progress = next.going(&self.uid, None).resume(&next.progress, &seen, now);
                }
                return Some(next);
            }
            _ => {}
        }
        let former = self.settled();
        let mut rolling =
            Rolling { to, progress: Progress::done(), rollout, former: former.cloned().map(Box::new) };
        if !is_same(newest, former) {
            let concerned = nodes.iter().filter(|node| rolling.concerns(newest, node));
            let seen: Vec<Seen> = concerned.map(|node| unheard(node, &rolling.rollout)).collect();
            rolling.progress = rolling.going(&self.uid, None).begin(&seen, now);
        }
        Some(rolling)
    }

    /// All nodes are to have the version that goes out, unless there is one before it.
    pub(crate) fn take_as_spread(&mut self) {
        let Some(rolling) = &mut self.rolling else { return };
        if rolling.former.is_none() && rolling.is_under_way() && rolling.progress.phase != Phase::Done {
            rolling.progress = Progress::done();
        }
    }

    /// What was before it is not known, so it is what an abort goes back to.
    pub(crate) fn take_as_former(&mut self) {
        let to =
            self.rolling.as_ref().filter(|rolling| rolling.former.is_none()).and_then(|rolling| rolling.to);
        let version = self.filters().find(|filter| Some(filter.object.generation) == to).cloned();
        if let Some((rolling, version)) = self.rolling.as_mut().zip(version) {
            rolling.former = Some(Box::new(version));
        }
    }

    /// When it last came to more nodes, or was taken off them, in Unix milliseconds.
    pub(crate) fn moved_at(&self) -> Option<i64> {
        self.rolling.as_ref().map(|rolling| rolling.progress.since)
    }

    /// Whether nodes that it has come to have yet to say what they make of it.
    pub(crate) fn is_unanswered(&self, seen: &[Seen]) -> bool {
        let Some(rolling) = &self.rolling else { return false };
        rolling.going(&self.uid, None).is_unanswered(&rolling.progress, seen)
    }

    /// Takes the rollout on, or back. True if it moved.
    pub(crate) fn observe(&mut self, seen: &[Seen], others_turn: bool, now: i64) -> bool {
        let order = self.ordered().and_then(Result::ok);
        let Some(rolling) = &mut self.rolling else { return false };
        let going = Going { others_turn, ..rolling.going(&self.uid, order) };
        let next = going.step(&rolling.progress, seen, now);
        let moved = next != rolling.progress;
        rolling.progress = next;
        moved
    }

    /// When its hold is over, in Unix milliseconds.
    pub(crate) fn holds_until(&self) -> Option<i64> {
        let rolling = self.rolling.as_ref()?;
        rolling.going(&self.uid, None).holds_until(&rolling.progress)
    }
}

impl Rolling {
    /// Whether the node is to have either version.
    fn concerns(&self, newest: Option<&Filter>, node: &KnownNode) -> bool {
        let mut either = newest.into_iter().chain(self.former.as_deref());
        either.any(|one| one.nodes.matches(node.labels))
    }

    fn is_under_way(&self) -> bool {
        self.to.is_some() && !matches!(self.progress.phase, Phase::RolledBack(_))
    }
}

fn unheard<'a>(node: &KnownNode<'a>, rollout: &Rollout) -> Seen<'a> {
    Seen {
        name: node.name,
        canary: is_canary(rollout, node.labels),
        word: Word::Pending,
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
