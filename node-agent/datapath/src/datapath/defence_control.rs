//! Holds the handle of the standby defences, their warnings, and whether a user has paused automatic dropping on this node.

use sluice_plan::NodePlan;
use sluice_problem::{Problem, Reason};

use crate::defences::DefenceHandle;
use crate::outcome::PolicyOutcome;
use crate::select::{Exclusion, Selection};
use crate::tap::Tap;

pub struct DefenceControl {
    handle: DefenceHandle,
    is_paused: bool,
    /// Each warning with the uid of its policy.
    warnings: Vec<(String, Problem)>,
}

impl DefenceControl {
    pub fn new(tap: Tap) -> DefenceControl {
        DefenceControl { handle: DefenceHandle::new(tap), is_paused: false, warnings: Vec::new() }
    }

    pub fn handle(&self) -> &DefenceHandle {
        &self.handle
    }

    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    pub fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    /// Returns whether the warnings have changed.
    pub fn set_warnings(&mut self, warnings: Vec<(String, Problem)>) -> bool {
        let have_changed = self.warnings != warnings;
        self.warnings = warnings;
        have_changed
    }

    /// Leaves the mitigations out of the selection during a pause.
    pub fn exclude_paused(&self, plan: &NodePlan, selection: &mut Selection) {
        if !self.is_paused {
            return;
        }
        for filter in selection.filters.clone() {
            if plan.filters.parts[filter].spares_flows {
                selection.exclude(plan, Exclusion { filter, problem: paused() });
            }
        }
    }

    pub fn add_warnings(&self, policies: &mut [PolicyOutcome]) {
        for outcome in policies {
            if self.is_paused && outcome.policy.is_protection() {
                outcome.notes.push(paused());
            }
            for (uid, warning) in &self.warnings {
                if *uid == outcome.policy.uid {
                    outcome.notes.push(warning.clone());
                }
            }
        }
    }
}

fn paused() -> Problem {
    let detail = "automatic dropping is paused on this node: run `sluice-agent resume` there".to_owned();
    Problem::new(Reason::Paused, detail)
}
