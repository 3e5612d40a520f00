//! Assigns a version of each filter to each node.

use std::sync::Arc;

use sluice_policy::{Filter, NodeSelector};
use sluice_rollout::{Gate, Phase};

use crate::entry::IndexEntry;
use crate::node::KnownNode;
use crate::rollout_state::{RolloutState, is_canary};

/// What a node is to have of a filter that rolls out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assigned {
    /// None: nothing of it.
    pub generation: Option<i64>,
    pub canary: bool,
    /// None where the node is not to have the newest version.
    pub newest: Option<Newest>,
}

/// By what a newest version is told from others that may be why a node refuses its plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Newest {
    /// When its wave began, in Unix milliseconds.
    pub since: i64,
    /// It steps aside no more.
    pub again: bool,
    /// It is taken back if it is refused.
    pub goes_back: bool,
    /// It was refused, and stands.
    pub halted: bool,
    /// Since when all nodes that it has come to have had it, if they had.
    pub held: Option<i64>,
    /// So many nodes may refuse it.
    pub max_rejects: usize,
}

impl Newest {
    fn of(rollout_state: &RolloutState) -> Newest {
        Newest {
            since: rollout_state.progress.since,
            again: rollout_state.progress.retried,
            goes_back: rollout_state.rollout.auto_rollback,
            halted: matches!(rollout_state.progress.phase, Phase::Halted(Gate::Rejects)),
            held: match rollout_state.progress.phase {
                Phase::Holding { since } => Some(since),
                _ => None,
            },
            max_rejects: rollout_state.rollout.gates.max_rejects as usize,
        }
    }
}

/// The versions of one filter that nodes are to have.
#[derive(Clone, Debug)]
pub(crate) enum Versions<'a> {
    /// One for all.
    One(Arc<Filter>),
    Two {
        uid: &'a str,
        newest: Option<Arc<Filter>>,
        former: Option<Arc<Filter>>,
        rolling: &'a RolloutState,
    },
}

impl<'a> Versions<'a> {
    /// `newest` is none once the object is gone.
    pub fn of(entry: &'a IndexEntry, newest: Option<&Filter>) -> Option<Versions<'a>> {
        let shared = |filter: &Filter| Arc::new(filter.clone());
        match &entry.rollout {
            Some(rollout_state) if rollout_state.progress.phase != Phase::Done => Some(Versions::Two {
                uid: &entry.uid,
                newest: newest.map(shared),
                former: rollout_state.previous.as_deref().map(shared),
                rolling: rollout_state,
            }),
            _ => newest.map(shared).map(Versions::One),
        }
    }

    /// The version that all nodes are to have in the end.
    pub fn aim(&self) -> Option<&Arc<Filter>> {
        match self {
            Versions::One(filter) => Some(filter),
            Versions::Two { former, rolling: rollout_state, .. }
                if matches!(rollout_state.progress.phase, Phase::RolledBack(_)) =>
            {
                former.as_ref()
            }
            Versions::Two { newest, former, .. } => newest.as_ref().or(former.as_ref()),
        }
    }

    /// What a node must match to have any of it, where that is one selector.
    pub fn selector(&self) -> Option<&NodeSelector> {
        match self {
            Versions::One(filter) => Some(&filter.nodes),
            Versions::Two { .. } => None,
        }
    }

    /// The version that a node is to have at `now`, and whether it is the former. One that has ended is none.
    pub fn on(&self, node: &KnownNode, now: i64) -> Option<(&Arc<Filter>, bool)> {
        let (filter, is_former) = match self {
            Versions::One(filter) => (filter, false),
            Versions::Two { uid, newest, former, rolling: rollout_state } => {
                let canary = is_canary(&rollout_state.rollout, node.labels);
                match rollout_state.progress.reach.covers(uid, node.name, canary) {
                    true => (newest.as_ref()?, false),
                    false => (former.as_ref()?, true),
                }
            }
        };
        let selects = filter.nodes.matches(node.labels) && !filter.has_ended(now);
        selects.then_some((filter, is_former))
    }

    /// With the uid, if it rolls out and either version selects the node.
    pub fn assigned(&self, node: &KnownNode, now: i64) -> Option<(&'a str, Assigned)> {
        let Versions::Two { uid, newest, former, rolling: rollout_state } = self else { return None };
        let selects = |filter: &Arc<Filter>| filter.nodes.matches(node.labels);
        newest.iter().chain(former).any(selects).then(|| {
            let generation = self.on(node, now).map(|(filter, _)| filter.object.generation);
            let canary = is_canary(&rollout_state.rollout, node.labels);
            let is_reached = rollout_state.progress.reach.covers(uid, node.name, canary);
            (*uid, Assigned { generation, canary, newest: is_reached.then(|| Newest::of(rollout_state)) })
        })
    }
}
