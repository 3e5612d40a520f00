//! A plan encoded for the raft log, together with the precompiled plans that replace it as filters expire.

use sluice_plan::NodePlan;
use sluice_raft::{Bytes, ClassKey, Plan};

use super::FleetPlan;

/// A plan with its schema number and its successors. Each successor has its start time in Unix milliseconds.
#[derive(Clone)]
pub struct EncodedPlan {
    pub schema: u32,
    pub plan: Plan,
    pub successors: Vec<(i64, Plan)>,
    /// The documents that travel with the plan.
    pub policies: Vec<Bytes>,
}

impl EncodedPlan {
    /// The successors must have the plan's schema.
    pub fn new(
        plan: &NodePlan,
        successors: impl Iterator<Item = (i64, NodePlan)>,
        policies: Vec<Bytes>,
    ) -> EncodedPlan {
        let encode =
            |plan: &NodePlan| Plan { sets: plan.sets.clone(), ..Plan::new(Bytes::from(plan.encode())) };
        let successors = successors.map(|(at, plan)| (at, encode(&plan))).collect();
        EncodedPlan { schema: plan.schema.number(), plan: encode(plan), successors, policies }
    }
}

impl FleetPlan {
    /// Adds a plan and its successors. Each successor gets a class of its own, without nodes.
    pub(super) fn put(&mut self, key: &ClassKey, encoded: &EncodedPlan) {
        let EncodedPlan { schema, plan, successors, policies } = encoded;
        self.put_plan(key.clone(), plan, *schema);
        self.policies.set(plan.hash, policies);

        let mut successor_keys = Vec::new();
        for (at, successor) in successors {
            let key = ClassKey(format!("{}-until-{at}", key.0));
            self.put_plan(key.clone(), successor, *schema);
            successor_keys.push((*at, key));
        }
        if !successor_keys.is_empty() {
            self.successors.set(plan.hash, successor_keys);
        }
    }

    fn put_plan(&mut self, key: ClassKey, plan: &Plan, schema: u32) {
        self.schemas.set(plan.hash, schema);
        self.class_sets.insert(key.clone(), plan.sets.clone());
        self.classes.insert(key, plan.bytes.clone());
    }
}
