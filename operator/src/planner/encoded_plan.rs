//! A plan encoded for the raft log, together with the precompiled plans that replace it as filters expire.

use sluice_plan::{Balancers, Format, NodePlan, Schema, Sections};
use sluice_raft::{Bytes, ClassKey, Plan};

use super::FleetPlan;

/// A plan with the number of its encoding, and what takes its place, and when, in Unix milliseconds.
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

    /// The same filters with these balancers, also in what follows. None of a plan that cannot be read here.
    pub fn with_balancers(&self, balancers: &Balancers) -> Option<EncodedPlan> {
        let schema = Schema::numbered(self.schema)?;
        let with = |plan: &Plan| {
            let found = NodePlan::decode(schema, &plan.bytes).ok()?;
            if found.balancers == *balancers {
                return Some(plan.clone());
            }
            let bytes = NodePlan { balancers: balancers.clone(), ..found }.encode();
            Some(Plan { sets: plan.sets.clone(), ..Plan::new(Bytes::from(bytes)) })
        };
        let successors = self.successors.iter().map(|(at, plan)| Some((*at, with(plan)?)));
        Some(EncodedPlan {
            schema: self.schema,
            omitted: self.omitted,
            plan: with(&self.plan)?,
            successors: successors.collect::<Option<_>>()?,
        })
    }
}

impl FleetPlan {
    /// Each of those that follow is of a class of its own, which no node has.
    pub(super) fn put(&mut self, key: &ClassKey, encoded: &EncodedPlan) {
        let EncodedPlan { schema, omitted, plan, successors } = encoded;
        self.put_plan(key.clone(), plan, *schema);
        self.omitted.insert(key.clone(), *omitted);
        let mut named = Vec::new();
        for (at, successors) in successors {
            let key = ClassKey(format!("{}-until-{at}", key.0));
            self.put_plan(key.clone(), successors, *schema);
            named.push((*at, key));
        }
        if !named.is_empty() {
            self.successors.set(plan.hash, named);
        }
    }

    fn put_plan(&mut self, key: ClassKey, plan: &Plan, schema: u32) {
        self.schemas.set(plan.hash, schema);
        self.class_sets.insert(key.clone(), plan.sets.clone());
        self.classes.insert(key, plan.bytes.clone());
    }
}
