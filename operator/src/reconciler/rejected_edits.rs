//! Tracks the edits that a node has rejected, so that the planner can leave that node on its running version.
//!
//! Only the leader's memory holds them. A new leader offers the edit again, and the node rejects it again.

use std::collections::BTreeMap;
use std::sync::Arc;

use sluice_crds::Kind;
use sluice_index::{RejectedEdit, Running, Snapshot};
use sluice_policy::{Filter, ObjectRef};
use sluice_problem::{Problem, Reason};
use sluice_status::{NodeRegistry, NodeState};

use crate::planner::FleetPlan;

/// The reasons with which an agent names the policy that it rejects. The others come from its kernel.
const REASONS: [Reason; 4] =
    [Reason::InterfaceMissing, Reason::VerifierRefused, Reason::ProgramTooLarge, Reason::AttachRefused];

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
        let is_new = edits.iter().all(|known| known.rejected.uid != edit.rejected.uid);
        if is_new {
            edits.push(edit);
        }
        is_new
    }

    /// Returns the edit that caused the rejection. A filter with a rollout that the kernel rejects is left to its gates.
    fn cause(&self, name: &str, node: &NodeState, plans: &FleetPlan) -> Option<RejectedEdit> {
        let rejection =
            node.rejected.as_ref().filter(|rejection| Some(rejection.hash) == plans.hash_of(name))?;
        let reason = REASONS.into_iter().find(|known| *known == rejection.problem.reason)?;
        let uid = rejection.policy.as_ref()?;
        let class = plans.snapshot.class_of(name)?;
        let rejected = class.objects().find(|object| object.uid == *uid)?.clone();

        let verdict = node.policies.get(&rejected.uid)?;
        let generation = verdict.generation;
        // The node already runs this version, so no edit is the cause.
        if generation == rejected.generation {
            return None;
        }
        let version = self.versions.get(&(rejected.uid.clone(), generation)).cloned().map(Running::Filter);
        let running = if reason == Reason::InterfaceMissing {
            let names = verdict.interfaces.iter().map(|interface| interface.name.clone()).collect();
            version.unwrap_or(Running::Interfaces { generation, names })
        } else {
            let is_unstaged_filter =
                class.filters.iter().any(|filter| filter.object == rejected && filter.rollout.is_none());
            if !is_unstaged_filter {
                return None;
            }
            version?
        };

        let cause = &rejection.problem.message;
        let kept = if matches!(running, Running::Filter(_)) { "" } else { "the interfaces of " };
        let message = format!("{cause}; the node keeps {kept}generation {generation}");
        Some(RejectedEdit { rejected, running, problem: Problem::new(reason, message) })
    }

    /// Lets a node try again, because it may have another kernel, release or interface. Returns true if the plans must change.
    pub fn forget(&mut self, node: &str) -> bool {
        self.by_node.remove(node).is_some()
    }

    /// Adds the rejections to a snapshot. Any change of the filters clears those of the kernel, because it may have made room.
    pub fn add_to(&mut self, snapshot: &mut Snapshot, registry: &NodeRegistry) {
        let version = |filter: &Arc<Filter>| (filter.object.uid.clone(), filter.object.generation);
        let planned: Vec<_> = user_filters(&snapshot.filters).map(version).collect();
        let have_filters_changed = planned != self.planned;

        self.by_node.retain(|node, edits| {
            let is_assigned = |object: &ObjectRef| {
                snapshot
                    .class_of(node)
                    .is_some_and(|class| class.objects().any(|assigned| assigned == object))
            };
            edits.retain(|edit| {
                is_assigned(&edit.rejected)
                    && (edit.problem.reason == Reason::InterfaceMissing || !have_filters_changed)
            });
            !edits.is_empty()
        });

        if have_filters_changed {
            self.versions.retain(|key @ (uid, generation), _| {
                let mut verdicts = registry.nodes().values().filter_map(|node| node.policies.get(uid));
                self.planned.contains(key) || verdicts.any(|verdict| verdict.generation == *generation)
            });
            let known = user_filters(&snapshot.filters).chain(&snapshot.earlier_filters);
            self.versions.extend(known.map(|filter| (version(filter), filter.clone())));
            self.planned = planned;
        }
        snapshot.rejected_edits.clone_from(&self.by_node);
    }
}

fn user_filters(filters: &[Arc<Filter>]) -> impl Iterator<Item = &Arc<Filter>> {
    filters.iter().filter(|filter| filter.object.kind == Kind::XdpFilter.name())
}
