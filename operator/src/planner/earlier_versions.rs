//! Keeps the earlier version of a filter on nodes that cannot load its newest one, and updates all their other policies.

use std::collections::BTreeMap;
use std::sync::Arc;

use sluice_crds::Kind;
use sluice_index::{Capabilities, Class};
use sluice_plan::NodePlan;
use sluice_policy::Filter;
use sluice_raft::Plan;

use super::capabilities::{MissingCapability, missing_capability};
use super::classes::Planner;

/// A class with those changes that its nodes can load.
pub(super) struct Mixed {
    pub class: Class,
    pub plan: NodePlan,
    /// The filters whose change was left out.
    pub refused: Vec<Refusal>,
    pub earlier: Vec<Arc<Filter>>,
}

pub(super) struct Refusal {
    pub missing: MissingCapability,
    /// The change does not compile for any node.
    pub is_invalid: bool,
}

struct FilterVersions {
    /// The committed version of each wanted filter.
    running: Vec<Arc<Filter>>,
    /// The wanted versions that differ from those.
    changes: Vec<Arc<Filter>>,
}

impl Planner<'_> {
    /// Starts from the filters of the nodes' committed plan, and adds each change that fits. Returns `None` if those filters are
    /// unknown or no longer fit.
    pub(super) fn mix_versions(
        &self,
        wanted: &Class,
        node: &Capabilities,
        committed: &Plan,
    ) -> Option<Mixed> {
        let FilterVersions { running, mut changes } = self.filter_versions(wanted, committed)?;
        let mut class = Class { filters: running, ..wanted.clone() };
        let mut plan = self.try_class(&class, node).ok()?;

        // A change that shrinks a filter can make room for an earlier change, so the rounds go on until no change is added.
        let refused = loop {
            let count_before = changes.len();
            let mut refused = Vec::new();
            for change in std::mem::take(&mut changes) {
                let mut changed = class.clone();
                changed.filters.retain(|filter| filter.object.uid != change.object.uid);
                changed.filters.push(change.clone());
                match self.try_class(&changed, node) {
                    Ok(compiled) => {
                        class = changed;
                        plan = compiled;
                    }
                    Err(Refusal { missing, is_invalid }) => {
                        refused.push(Refusal { missing: blame(&change, missing), is_invalid });
                        changes.push(change);
                    }
                }
            }
            if changes.len() == count_before {
                break refused;
            }
        };

        let is_refused =
            |filter: &&Arc<Filter>| changes.iter().any(|new| new.object.uid == filter.object.uid);
        let earlier = class.filters.iter().filter(is_refused).cloned().collect();
        Some(Mixed { class, plan, refused, earlier })
    }

    /// Compares the wanted filters with those of the committed plan. Returns `None` if a committed version is unknown.
    fn filter_versions(&self, wanted: &Class, committed: &Plan) -> Option<FilterVersions> {
        let parts = self.committed.decode_plan(committed)?.filters.parts;
        let generations: BTreeMap<_, _> =
            parts.iter().map(|part| (&part.policy.uid, part.policy.generation)).collect();

        let mut running = Vec::new();
        let mut changes = Vec::new();
        for filter in &wanted.filters {
            let generation = generations.get(&filter.object.uid).copied();
            if generation == Some(filter.object.generation) {
                running.push(filter.clone());
                continue;
            }
            changes.push(filter.clone());
            // The earlier versions of protections and mitigations are not stored.
            if let Some(generation) = generation
                && filter.object.kind == Kind::XdpFilter.name()
            {
                let mut versions = self.snapshot.earlier_filters.iter();
                let earlier = versions.find(|version| {
                    version.object.uid == filter.object.uid && version.object.generation == generation
                })?;
                if !earlier.has_ended(self.snapshot.now) {
                    running.push(earlier.clone());
                }
            }
        }
        Some(FilterVersions { running, changes })
    }

    fn try_class(&self, class: &Class, node: &Capabilities) -> Result<NodePlan, Refusal> {
        let plan =
            self.compile(class).map_err(|error| Refusal { missing: (&error).into(), is_invalid: true })?;
        match missing_capability(class, &plan, &self.snapshot.sets, node) {
            Some(missing) => Err(Refusal { missing, is_invalid: false }),
            None => Ok(plan),
        }
    }
}

/// Attributes a failure to the filter that changed.
///
/// The compiler names the policy at which a sum passes its limit, which need not be the one that changed.
fn blame(change: &Filter, missing: MissingCapability) -> MissingCapability {
    let object = &change.object;
    if missing.uid == object.uid {
        return missing;
    }
    let message = format!(
        "{}/{}: does not fit beside the node's other policies: {}",
        object.kind, object.name, missing.message
    );
    MissingCapability { uid: object.uid.clone(), message, ..missing }
}
