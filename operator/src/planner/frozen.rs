//! Leaves nodes on their committed filters, if any plan that they could load would take a policy from them.

use std::collections::BTreeMap;
use std::sync::Arc;

use sluice_abi::MAX_SLOTS;
use sluice_plan::{BalancerPart, Balancers, NodePlan, Schema};
use sluice_raft::{ClassKey, Plan, PlanPolicies, set_name};

use super::capabilities::{DegradedPlan, Frozen, MissingCapability, weight};
use super::classes::Planner;
use super::encoded_plan::EncodedPlan;

/// The class key of nodes that get no update. No plan has this key.
const UNCHANGED: &str = "as-they-are";

impl Planner<'_> {
    /// The nodes still get `balancers`, so that their Services follow their pods.
    pub(super) fn freeze(
        &mut self,
        nodes: &[&String],
        cause: &MissingCapability,
        balancers: Option<&Balancers>,
    ) {
        let mut groups = BTreeMap::<_, Vec<&String>>::new();
        for &node in nodes {
            groups
                .entry((self.capabilities(node), self.committed.node_class.get(node)))
                .or_default()
                .push(node);
        }
        for same_plan in groups.into_values() {
            let Some(first) = same_plan.first() else { continue };
            let committed = self.committed_plan(first);
            let updated = committed
                .as_ref()
                .zip(balancers)
                .and_then(|(plan, balancers)| with_balancers(plan, balancers));
            let frozen = match balancers {
                Some(balancers) if updated.is_some() => {
                    let uids = balancers.parts.iter().map(|part| part.policy.uid.clone());
                    Frozen::Filters { balancers: Arc::new(uids.collect()) }
                }
                _ => Frozen::Everything,
            };
            let degraded = DegradedPlan { missing: [cause.clone()].into(), frozen };
            let encoded = updated.or(committed);
            for node in same_plan {
                if let Some(encoded) = &encoded {
                    self.assign(node, &ClassKey(format!("kept-{}", encoded.plan.hash.short())), encoded);
                } else if self.committed.node_class.contains_key(node) {
                    self.fleet_plan.node_class.insert(node.clone(), UNCHANGED.into());
                }
                self.fleet_plan.degraded.insert(node.clone(), degraded.clone());
            }
        }
    }

    /// Returns the node's committed plan, if the node has room for the newest contents of its sets.
    fn committed_plan(&self, node: &str) -> Option<EncodedPlan> {
        let (_, committed) = self.committed.plan_of(node)?;
        let (plan, successors) = self.committed.succession(committed, self.snapshot.now);
        let encoded = EncodedPlan {
            schema: self.committed.schema_of(plan),
            plan: with_newest_sets(plan),
            successors: successors.into_iter().map(|(at, plan)| (at, with_newest_sets(plan))).collect(),
            policies: self.committed.blob::<PlanPolicies>().unwrap_or_default().documents_of(committed.hash),
        };
        let has_room =
            weight(&encoded.plan.sets, &self.snapshot.sets) <= self.capabilities(node).set_prefixes;
        has_room.then_some(encoded)
    }
}

/// Returns the plan with each reference to a set's earlier contents replaced by the set's name.
fn with_newest_sets(plan: &Plan) -> Plan {
    Plan { sets: plan.sets.iter().map(|key| set_name(key).to_owned()).collect(), ..plan.clone() }
}

/// Returns `None` if the plan is unreadable, or if its filters leave too few counters for these load balancers.
fn with_balancers(encoded: &EncodedPlan, balancers: &Balancers) -> Option<EncodedPlan> {
    let schema = Schema::numbered(encoded.schema)?;
    let replace = |plan: &Plan| {
        let plan = NodePlan::decode(schema, &plan.bytes).ok()?;
        Some(NodePlan { schema: Schema::NEWEST, balancers: balancers.clone(), ..plan })
    };
    let plan = replace(&encoded.plan)?;
    let entries = plan.filters.parts.last().map_or(0, |part| usize::from(part.end));
    let counters = |part: &BalancerPart| part.addresses().len() + part.vips.len() + part.targets.len();
    if entries + balancers.parts.iter().map(counters).sum::<usize>() > MAX_SLOTS as usize {
        return None;
    }
    let successors: Option<Vec<_>> =
        encoded.successors.iter().map(|(at, plan)| Some((*at, replace(plan)?))).collect();
    Some(EncodedPlan::new(&plan, successors?.into_iter(), encoded.policies.clone()))
}
