//! Assigns a version of each filter to each node.

use std::collections::BTreeSet;
use std::sync::Arc;

use sluice_policy::{Filter, NodeSelector};

use crate::entry::IndexEntry;
use crate::monotonic::Monotonic;
use crate::node::KnownNode;
use crate::rollout::{Gate, Phase};
use crate::rollout_state::RolloutState;
use crate::rollout_steps::is_canary;

/// A node's assignment during the rollout of a filter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assigned {
    /// `None` if the node must not have the filter.
    pub generation: Option<i64>,
    pub canary: bool,
    /// `None` if the rollout has not reached the node.
    pub newest: Option<Newest>,
    /// Kubernetes reports the node as down, so the rollout need not wait for it.
    pub is_excused: bool,
}

/// The facts that decide which rollout is blamed when a node rejects a plan with several new versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Newest {
    /// The start of the current wave.
    pub since: Monotonic,
    /// The rollout has already been retried, and will not be retried again.
    pub again: bool,
    /// `autoRollback` is on.
    pub goes_back: bool,
    /// The rollout is halted by `maxRejects`.
    pub halted: bool,
    /// The start of the current hold, if the wave is complete.
    pub held: Option<Monotonic>,
    /// How many nodes may reject the version.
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

/// The versions of one filter that are assigned to nodes.
#[derive(Clone, Debug)]
pub(crate) enum Versions<'a> {
    /// All nodes get the same version.
    One(Arc<Filter>),
    /// Only the node with this name gets the filter, if the filter selects it. Without a name, no node does.
    OnNode(Arc<Filter>, Option<&'a str>),
    Two {
        uid: &'a str,
        newest: Option<Arc<Filter>>,
        former: Option<Arc<Filter>>,
        /// The only nodes that have `former`, if not all do.
        holders: Option<&'a BTreeSet<String>>,
        rollout_state: &'a RolloutState,
    },
}

impl<'a> Versions<'a> {
    /// `newest` is `None` for a deleted object.
    pub fn of(
        entry: &'a IndexEntry,
        newest: Option<&Filter>,
        holders: Option<&'a BTreeSet<String>>,
    ) -> Option<Versions<'a>> {
        let shared = |filter: &Filter| Arc::new(filter.clone());
        match &entry.rollout {
            Some(rollout_state) if rollout_state.progress.phase != Phase::Done => Some(Versions::Two {
                uid: &entry.uid,
                newest: newest.map(shared),
                former: rollout_state.previous.as_deref().map(shared),
                holders,
                rollout_state,
            }),
            _ => newest.map(shared).map(Versions::One),
        }
    }

    /// Returns the version that all nodes will end up with.
    pub fn final_version(&self) -> Option<&Arc<Filter>> {
        match self {
            Versions::One(filter) | Versions::OnNode(filter, _) => Some(filter),
            Versions::Two { former, rollout_state, .. }
                if matches!(rollout_state.progress.phase, Phase::RolledBack(_)) =>
            {
                former.as_ref()
            }
            Versions::Two { newest, former, .. } => newest.as_ref().or(former.as_ref()),
        }
    }

    /// Returns the node selector, unless two versions with their own selectors are active.
    pub fn selector(&self) -> Option<&NodeSelector> {
        match self {
            Versions::One(filter) | Versions::OnNode(filter, _) => Some(&filter.nodes),
            Versions::Two { .. } => None,
        }
    }

    /// Returns the version that the node must enforce at `now`, and whether it is the previous version. Returns `None` if that
    /// version has expired or does not select the node.
    pub fn for_node(&self, node: &KnownNode, now: i64) -> Option<(&Arc<Filter>, bool)> {
        let (filter, is_former) = match self {
            Versions::One(filter) => (filter, false),
            Versions::OnNode(filter, name) if *name == Some(node.name) => (filter, false),
            Versions::OnNode(..) => return None,
            Versions::Two { uid, newest, former, holders, rollout_state } => {
                let canary = is_canary(&rollout_state.rollout, node.labels);
                if rollout_state.progress.reach.covers(uid, node.name, canary) {
                    (newest.as_ref()?, false)
                } else if holders.is_none_or(|holders| holders.contains(node.name)) {
                    (former.as_ref()?, true)
                } else {
                    return None;
                }
            }
        };
        let selects = filter.nodes.matches(node.labels) && !filter.has_ended(now);
        selects.then_some((filter, is_former))
    }

    /// Returns the uid and the node's assignment, if a rollout is running and either version selects the node.
    pub fn assigned(&self, node: &KnownNode, now: i64) -> Option<(&'a str, Assigned)> {
        let Versions::Two { uid, newest, former, rollout_state, .. } = self else { return None };
        let selects = |filter: &Arc<Filter>| filter.nodes.matches(node.labels);
        if !newest.iter().chain(former).any(selects) {
            return None;
        }

        let generation = self.for_node(node, now).map(|(filter, _)| filter.object.generation);
        let canary = is_canary(&rollout_state.rollout, node.labels);
        let is_reached = rollout_state.progress.reach.covers(uid, node.name, canary);
        let newest = is_reached.then(|| Newest::of(rollout_state));
        // A version that has cut a node off must stay halted.
        let is_excused = node.is_unready && rollout_state.progress.phase != Phase::Halted(Gate::Heartbeats);
        Some((*uid, Assigned { generation, canary, newest, is_excused }))
    }
}
