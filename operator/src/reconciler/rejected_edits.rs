//! Tracks the filter edits that a node's kernel has rejected, so that the planner can leave that node on its running version.
//!
//! Only the leader's memory holds them. A new leader offers the edit again, and the node rejects it again.

use std::collections::BTreeMap;
use std::sync::Arc;

use sluice_crds::Kind;
use sluice_index::{RejectedEdit, Snapshot};
use sluice_policy::Filter;
use sluice_status::{NodeRegistry, NodeState};

use crate::planner::FleetPlan;

/// The reasons with which an agent names the filter that its kernel rejects.
const REASONS: [&str; 2] = ["VerifierRefused", "ProgramTooLarge"];

#[derive(Default)]
pub struct RejectedEdits {
    /// The versions that nodes may run, by uid and generation.
    versions: BTreeMap<(String, i64), Arc<Filter>>,
    /// The uid and generation of each filter in the last plans.
    planned: Vec<(String, i64)>,
    by_node: BTreeMap<String, Vec<RejectedEdit>>,
}

impl RejectedEdits {
    /// Records the node's rejection of its current plan, if an edit is the cause. Returns true if the plans must change.
    pub fn note(&mut self, name: &str, node: &NodeState, plans: &FleetPlan) -> bool {
        let Some(edit) = self.cause(name, node, plans) else { return false };
        let edits = self.by_node.entry(name.to_owned()).or_default();
        let is_new = edits.iter().all(|known| known.running.object.uid != edit.running.object.uid);
        edits.extend(is_new.then_some(edit));
        is_new
    }

    /// A filter with a rollout is left to its gates.
    fn cause(&self, name: &str, node: &NodeState, plans: &FleetPlan) -> Option<RejectedEdit> {
        let (_, reason, detail) =
            node.rejected.as_ref().filter(|(hash, ..)| Some(*hash) == plans.hash_of(name))?;
        let reason = REASONS.into_iter().find(|known| known == reason)?;
        let (filter, _) = detail.strip_prefix("XdpFilter/")?.split_once(':')?;
        let newest = written(&plans.snapshot.filters)
            .find(|one| one.object.name == filter && one.rollout.is_none())?;
        let uid = &newest.object.uid;
        let running = self.versions.get(&(uid.clone(), node.policies.get(uid)?.generation))?.clone();
        let cause = detail.trim_end_matches("; the node keeps its previous plan");
        let message = format!("{cause}; the node keeps generation {}", running.object.generation);
        (running.object != newest.object).then_some(RejectedEdit { running, reason, message })
    }

    /// Lets a reconnected agent try again, because it may have another kernel or release. Returns true if the plans must change.
    pub fn forget(&mut self, node: &str) -> bool {
        self.by_node.remove(node).is_some()
    }

    /// Adds the rejections to a snapshot. Any change of the filters clears them, because it may have made room.
    pub fn add_to(&mut self, snapshot: &mut Snapshot, registry: &NodeRegistry) {
        let version = |filter: &Arc<Filter>| (filter.object.uid.clone(), filter.object.generation);
        let planned: Vec<_> = written(&snapshot.filters).map(version).collect();
        if planned != self.planned {
            self.by_node.clear();
            self.versions.retain(|key @ (uid, generation), _| {
                let mut results = registry.nodes().values().filter_map(|node| node.policies.get(uid));
                self.planned.contains(key) || results.any(|result| result.generation == *generation)
            });
            let known = written(&snapshot.filters).chain(&snapshot.earlier_filters);
            self.versions.extend(known.map(|filter| (version(filter), filter.clone())));
            self.planned = planned;
        }
        snapshot.rejected_edits.clone_from(&self.by_node);
    }
}

fn written(filters: &[Arc<Filter>]) -> impl Iterator<Item = &Arc<Filter>> {
    filters.iter().filter(|filter| filter.object.kind == Kind::XdpFilter.name())
}
