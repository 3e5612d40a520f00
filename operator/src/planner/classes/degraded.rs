//! Plans for the nodes that cannot load all of their class. They get a reduced plan, or keep parts of their previous one.

use std::collections::BTreeMap;
use std::sync::Arc;

use sluice_index::{Capabilities, Class};
use sluice_plan::{Balancers, Hash};
use sluice_raft::{ClassKey, Plan, set_name};

use super::{Planner, Reduced};
use crate::planner::capabilities::{DegradedPlan, MissingCapability, weight};
use crate::planner::earlier_versions::Mixed;
use crate::planner::encoded_plan::EncodedPlan;

/// The class key of nodes that get no update. No plan has this key.
const UNCHANGED: &str = "as-they-are";

/// A node's previous plan, encoded again.
struct KeptPlan {
    encoded: EncodedPlan,
    has_current_balancers: bool,
}

/// By the hash of the previous plan.
type KeptPlans = BTreeMap<Hash, KeptPlan>;

impl Planner<'_> {
    /// Leaves out the policies that these nodes cannot load. A node that already enforces one of them keeps that version.
    pub(super) fn plan_degraded(
        &mut self,
        key: &str,
        class: &Class,
        capabilities: &Capabilities,
        nodes: &[&String],
    ) {
        let Reduced { plan: reduced, missing, invalid } = self.reduce(class, capabilities);
        let nodes = self.keep_earlier_versions(key, class, capabilities, nodes, &missing);
        if nodes.is_empty() {
            return;
        }
        self.fleet_plan.rejections.extend(invalid);

        let encoded = reduced.as_ref().map(|(class, plan)| self.encode(class, plan));
        let left_out: Vec<&str> = missing.iter().map(|object| object.uid.as_str()).collect();
        let key = ClassKey(format!("{key}-without-{}", Hash::of(left_out.join(" ").as_bytes()).short()));

        // If a balancer was left out, a node that keeps its previous plan also keeps its previous balancers.
        let balancers = match &reduced {
            Some((reduced_class, plan)) if reduced_class.balancers.len() == class.balancers.len() => {
                Some(&plan.balancers)
            }
            _ => None,
        };

        let missing: Arc<[MissingCapability]> = missing.into();
        let mut checked_plans = BTreeMap::new();
        let mut kept_plans = KeptPlans::new();
        for node in nodes {
            let degraded = if let Some(encoded) = &encoded
                && !self.may_have(node, &missing, &mut checked_plans)
            {
                self.assign(node, &key, encoded);
                DegradedPlan { missing: missing.clone(), keeps_previous: false, updates_balancers: true }
            } else {
                let updates_balancers = self.keep_previous(node, balancers, &mut kept_plans);
                DegradedPlan { missing: missing.clone(), keeps_previous: true, updates_balancers }
            };
            self.fleet_plan.degraded.insert(node.clone(), degraded);
        }
    }

    /// Plans for the nodes that enforce a version of a `missing` policy. Returns the other nodes, and those for which that failed.
    fn keep_earlier_versions<'n>(
        &mut self,
        key: &str,
        class: &Class,
        capabilities: &Capabilities,
        nodes: &[&'n String],
        missing: &[MissingCapability],
    ) -> Vec<&'n String> {
        let mut checked_plans = BTreeMap::new();
        let mut nodes_by_plan = BTreeMap::new();
        let mut others = Vec::new();
        for &node in nodes {
            if let Some((_, plan)) = self.committed.plan_of(node)
                && self.may_have(node, missing, &mut checked_plans)
            {
                let (_, group) = nodes_by_plan.entry(plan.hash).or_insert((plan, Vec::new()));
                group.push(node);
            } else {
                others.push(node);
            }
        }

        for (committed, nodes) in nodes_by_plan.into_values() {
            match self.mix_versions(class, capabilities, committed) {
                Some(mixed) => self.assign_mixed(key, mixed, &nodes),
                None => others.extend(nodes),
            }
        }
        others
    }

    fn assign_mixed(&mut self, key: &str, mixed: Mixed, nodes: &[&String]) {
        let encoded = self.encode(&mixed.class, &mixed.plan);
        let key = ClassKey(format!("{key}-as-{}", encoded.plan.hash.short()));
        for refusal in mixed.refused.iter().filter(|refusal| refusal.is_invalid) {
            self.fleet_plan.rejections.insert(refusal.missing.uid.clone(), refusal.missing.to_pair());
        }
        for filter in mixed.earlier {
            self.fleet_plan
                .kept_filters
                .insert((filter.object.uid.clone(), filter.object.generation), filter);
        }

        let missing = mixed.refused.into_iter().map(|refusal| refusal.missing).collect();
        let degraded = DegradedPlan { missing, keeps_previous: false, updates_balancers: true };
        for &node in nodes {
            self.assign(node, &key, &encoded);
            self.fleet_plan.degraded.insert(node.clone(), degraded.clone());
        }
    }

    /// Whether the node's committed plan may contain any version of the `missing` objects. `checked_plans` caches the answers.
    fn may_have(
        &self,
        node: &str,
        missing: &[MissingCapability],
        checked_plans: &mut BTreeMap<Hash, bool>,
    ) -> bool {
        let Some(key) = self.committed.node_class.get(node) else { return false };
        let Some(plan) = self.committed.classes.get(key) else { return true };
        *checked_plans.entry(plan.hash).or_insert_with(|| {
            let Some(plan) = self.committed.decode_plan(plan) else { return true };
            let filters = plan.filters.parts.iter().map(|part| &part.policy.uid);
            let balancers = plan.balancers.parts.iter().map(|part| &part.policy.uid);
            filters.chain(balancers).any(|uid| missing.iter().any(|object| object.uid == *uid))
        })
    }

    /// Keeps the node on the filters of its last good plan, and gives it the current balancers, so that a faulty filter does not
    /// keep dead backends in use. Its sets also stay current while it has room for them. A node without a plan gets none.
    ///
    /// Returns true if the node gets these balancers. `kept_plans` caches the plans that earlier calls made.
    fn keep_previous(
        &mut self,
        node: &str,
        balancers: Option<&Balancers>,
        kept_plans: &mut KeptPlans,
    ) -> bool {
        let Some(key) = self.committed.node_class.get(node) else { return false };
        let capabilities = self.capabilities(node);
        let has_room = |plan: &Plan| {
            weight(&with_newest_sets(plan).sets, &self.snapshot.sets) <= capabilities.set_prefixes
        };
        let succession =
            self.committed.classes.get(key).map(|plan| self.committed.succession(plan, self.snapshot.now));
        let Some((plan, successors)) = succession.filter(|(plan, _)| has_room(plan)) else {
            self.fleet_plan.node_class.insert(node.to_owned(), UNCHANGED.into());
            return false;
        };

        let kept = kept_plans.entry(plan.hash).or_insert_with(|| {
            let previous = EncodedPlan {
                schema: self.committed.schema_of(plan),
                plan: with_newest_sets(plan),
                successors: successors.into_iter().map(|(at, plan)| (at, with_newest_sets(plan))).collect(),
            };
            match balancers.and_then(|balancers| previous.with_balancers(balancers)) {
                Some(encoded) => KeptPlan { encoded, has_current_balancers: true },
                None => KeptPlan { encoded: previous, has_current_balancers: false },
            }
        });
        let key = ClassKey(format!("kept-{}", kept.encoded.plan.hash.short()));
        self.assign(node, &key, &kept.encoded);
        kept.has_current_balancers
    }
}

/// Returns the plan with each reference to a set's earlier contents replaced by the set's name.
fn with_newest_sets(plan: &Plan) -> Plan {
    Plan { sets: plan.sets.iter().map(|key| set_name(key).to_owned()).collect(), ..plan.clone() }
}
