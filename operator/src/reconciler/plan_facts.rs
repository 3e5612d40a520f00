//! Derives the facts that every fleet status shares until the next plans.

use std::sync::Arc;

use sluice_index::Index;

use super::lint_cache::LintCache;
use crate::fleet_status::address_facts::AddressFacts;
use crate::fleet_status::expected::ExpectedState;
use crate::planner::FleetPlan;

#[derive(Default)]
pub struct PlanFacts {
    lints: LintCache,
    expected: ExpectedState,
    addresses: Arc<AddressFacts>,
}

impl PlanFacts {
    pub fn new(index: &Index, fleet_plan: &FleetPlan) -> PlanFacts {
        let mut facts = PlanFacts::default();
        facts.update(index, fleet_plan);
        facts
    }

    pub fn update(&mut self, index: &Index, fleet_plan: &FleetPlan) {
        let warnings = self.lints.of(index, &fleet_plan.snapshot);
        self.expected = ExpectedState::of(fleet_plan, warnings);
        self.addresses = Arc::new(AddressFacts::of(index, &fleet_plan.snapshot));
    }

    pub fn expected(&self) -> &ExpectedState {
        &self.expected
    }

    pub fn addresses(&self) -> &Arc<AddressFacts> {
        &self.addresses
    }
}
