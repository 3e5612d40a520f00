//! Keeps the earlier version of a filter on nodes that cannot load its newest one, and updates all their other policies.

use std::collections::BTreeMap;
use std::sync::Arc;

use sluice_crds::Kind;
use sluice_index::{Capabilities, Class};
use sluice_plan::{NodePlan, Schema};
use sluice_policy::Filter;
use sluice_raft::Plan;

use super::capabilities::MissingCapability;
use super::classes::Planner;

/// A class with those changes that its nodes can load.
pub(super) struct Mixed {
    pub class: Class,
    pub plan: NodePlan,
    /// The filters whose change was left out. The flag is set if the change does not compile for any node.
    pub refused: Vec<(MissingCapability, bool)>,
    pub earlier: Vec<Arc<Filter>>,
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
        let [filters, mut changes] = self.running_filters(wanted, committed)?;
        let mut class = Class { filters, ..wanted.clone() };
        let mut plan = self.try_class(&class, node).ok()?;
        let mut refused = Vec::new();
        // A change that shrinks a filter can make room for one that was tried before it.
        while refused.len() != changes.len() {
            let tried = changes.len();
            refused.clear();
            changes.retain(|change| {
                let mut changed = class.clone();
                changed.filters.retain(|filter| filter.object.uid != change.object.uid);
                changed.filters.push(change.clone());
                match self.try_class(&changed, node) {
                    Ok(compiled) => (class, plan) = (changed, compiled),
                    Err((missing, is_invalid)) => refused.push((blame(change, missing), is_invalid)),
                }
                refused.last().is_some_and(|(missing, _)| missing.uid == change.object.uid)
            });
            if changes.len() < tried {
                refused.clear();
            }
        }
        let is_refused =
            |filter: &&Arc<Filter>| changes.iter().any(|new| new.object.uid == filter.object.uid);
        let earlier = class.filters.iter().filter(is_refused).cloned().collect();
        Some(Mixed { class, plan, refused, earlier })
    }

    /// Returns the committed version of each wanted filter, and the wanted versions that differ from those.
    fn running_filters(&self, wanted: &Class, committed: &Plan) -> Option<[Vec<Arc<Filter>>; 2]> {
        let schema = Schema::numbered(self.committed.schema_of(committed))?;
        let parts = NodePlan::decode(schema, &committed.bytes).ok()?.filters.parts;
        let generations: BTreeMap<_, _> =
            parts.iter().map(|part| (&part.policy.uid, part.policy.generation)).collect();
        let (mut running, mut changes) = (Vec::new(), Vec::new());
        for filter in &wanted.filters {
            let generation = generations.get(&filter.object.uid).copied();
            if generation == Some(filter.object.generation) {
                running.push(filter.clone());
                continue;
            }
            changes.push(filter.clone());
            // The earlier versions of protections and mitigations are not stored.
            if let Some(generation) = generation.filter(|_| filter.object.kind == Kind::XdpFilter.name()) {
                let mut versions = self.snapshot.earlier_filters.iter();
                let earlier = versions.find(|one| {
                    (&one.object.uid, one.object.generation) == (&filter.object.uid, generation)
                })?;
                running.extend((!earlier.has_ended(self.snapshot.now)).then(|| earlier.clone()));
            }
        }
        Some([running, changes])
    }

    fn try_class(&self, class: &Class, node: &Capabilities) -> Result<NodePlan, (MissingCapability, bool)> {
        let compiled = self.compile(class);
        match self.first_missing(class, &compiled, node) {
            (_, Some(missing)) => Err((missing, compiled.is_err())),
            (_, None) => compiled.map_err(|error| ((&error).into(), true)),
        }
    }
}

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
