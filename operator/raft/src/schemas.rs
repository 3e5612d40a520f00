//! The schema of each plan. It is committed with the plans, so that every replica labels their bytes identically.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sluice_plan::{Hash, NodePlan, Schema};

use crate::{Blob, Plan, State};

/// Schema numbers by plan hash. A store can hold plans in several schemas, because a node may keep its previous plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schemas(BTreeMap<Hash, u32>);

impl Blob for Schemas {
    const KEY: &'static str = "plan-schemas";
}

impl Schemas {
    pub fn set(&mut self, plan: Hash, schema: u32) {
        self.0.insert(plan, schema);
    }
}

impl State {
    /// Returns the number of the plan's schema.
    pub fn schema_of(&self, plan: &Plan) -> u32 {
        let number = self.blob::<Schemas>().and_then(|schemas| schemas.0.get(&plan.hash).copied());
        number.unwrap_or(Schema::IMPLICIT.number())
    }

    /// Returns `None` if this release cannot read the plan.
    pub fn decode_plan(&self, plan: &Plan) -> Option<NodePlan> {
        let schema = Schema::numbered(self.schema_of(plan))?;
        NodePlan::decode(schema, &plan.bytes).ok()
    }
}

#[cfg(test)]
mod tests {

    use bytes::Bytes;

    use super::*;

    #[test]
    fn plan_without_an_entry_has_the_implicit_schema() {
        let [new, old] = [&b"new"[..], b"old"].map(|bytes| Plan::new(Bytes::from_static(bytes)));
        let mut state = State::default();
        assert_eq!(state.schema_of(&new), Schema::IMPLICIT.number());
        let mut schemas = Schemas::default();
        schemas.set(new.hash, 3);
        state.blobs = [schemas.entry()].into_iter().collect();
        assert_eq!((state.schema_of(&new), state.schema_of(&old)), (3, Schema::IMPLICIT.number()));
        schemas.set(old.hash, 2);
        schemas.set(new.hash, 4);
        state.blobs = [schemas.entry()].into_iter().collect();
        assert_eq!((state.schema_of(&new), state.schema_of(&old)), (4, 2), "of the bytes that are there now");
    }
}
