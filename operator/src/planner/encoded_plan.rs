//! A plan encoded for the raft log, together with the precompiled plans that replace it as filters expire.

use sluice_plan::{Balancers, Format, NodePlan, Schema, Sections};
use sluice_raft::{Bytes, ClassKey, Plan};

use super::FleetPlan;
use super::capabilities::unreadable_balancer;

/// A plan with its schema number and its successors. Each successor has its start time in Unix milliseconds.
#[derive(Clone)]
pub struct EncodedPlan {
    pub schema: u32,
    /// Sections that the plan should have and that its nodes cannot read.
    pub omitted: Sections,
    pub plan: Plan,
    pub successors: Vec<(i64, Plan)>,
}

impl EncodedPlan {
    pub fn new(
        format: Format,
        plan: &NodePlan,
        successors: impl Iterator<Item = (i64, NodePlan)>,
    ) -> EncodedPlan {
        let format = format.for_plan(plan);
        let encode = |plan: &NodePlan| {
            let bytes = Bytes::from(plan.encode_for(format));
            Plan { sets: plan.sets.clone(), ..Plan::new(bytes) }
        };
        let successors = successors.map(|(at, plan)| (at, encode(&plan))).collect();
        EncodedPlan {
            schema: format.schema.number(),
            omitted: format.omits(plan),
            plan: encode(plan),
            successors,
        }
    }

    /// Returns the plan and its successors with other balancers, encoded for a node that reads `format`. Returns `None` if this
    /// release cannot decode the plan, or if the node cannot run one of the balancers.
    pub fn with_balancers(&self, balancers: &Balancers, format: Format) -> Option<EncodedPlan> {
        if unreadable_balancer(balancers, format).is_some() {
            return None;
        }
        let schema = Schema::numbered(self.schema)?;
        let decode = |plan: &Plan| NodePlan::decode(schema, &plan.bytes).ok();
        let plan = decode(&self.plan)?;
        if plan.balancers == *balancers {
            return Some(self.clone());
        }
        let replace_balancers = |plan: NodePlan| NodePlan { balancers: balancers.clone(), ..plan };
        let successors =
            self.successors.iter().map(|(at, plan)| Some((*at, replace_balancers(decode(plan)?))));
        let successors: Vec<_> = successors.collect::<Option<_>>()?;
        Some(EncodedPlan::new(format, &replace_balancers(plan), successors.into_iter()))
    }
}

impl FleetPlan {
    /// Adds a plan and its successors. Each successor gets a class of its own, without nodes.
    pub(super) fn put(&mut self, key: &ClassKey, encoded: &EncodedPlan) {
        let EncodedPlan { schema, omitted, plan, successors } = encoded;
        self.put_plan(key.clone(), plan, *schema);
        self.omitted.insert(key.clone(), *omitted);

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
