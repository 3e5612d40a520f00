//! Derives the outcome of each policy from the outcomes of its interfaces.

use sluice_plan::{BalancerPart, FilterPart, Hook, Interfaces, NodePlan};
use sluice_problem::{Problem, Reason};

use super::attachments::Attachments;
use super::staged::Staged;
use crate::balancer::Site;
use crate::error::Result;
use crate::marks::filter_marks;
use crate::outcome::{InterfaceOutcome, PolicyOutcome};
use crate::select::{Conflict, Selection, filters_needing_incoming_flows, has_optional_xdp_parts, missing};
use crate::{interface_warnings, redirect_targets};

/// Returns the outcomes of the plan's filters, followed by those of its balancers. `outcomes` has the outcome of each staged selection.
pub fn policy_outcomes(
    staged: &Staged,
    outcomes: &[InterfaceOutcome],
    attachments: &Attachments,
    site: &Site,
) -> Result<Vec<PolicyOutcome>> {
    let plan = &staged.plan;
    let conflict_outcomes = staged.conflicts.iter().map(conflict_outcome).collect();
    let results = SwapResults { staged, outcomes, conflict_outcomes };
    let needing_incoming_flows = filters_needing_incoming_flows(plan);

    let mut policies = Vec::new();
    for (position, part) in plan.filters.parts.iter().enumerate() {
        let mut policy = results.of_filter(position, part, attachments)?;
        if needing_incoming_flows.contains(&position) {
            policy.problems.extend(results.recording_problems());
        }
        policies.push(policy);
    }
    for (position, part) in plan.balancers.parts.iter().enumerate() {
        policies.push(results.of_balancer(position, part, site));
    }
    interface_warnings::add(plan, &staged.interfaces, &mut policies);
    Ok(policies)
}

struct SwapResults<'a> {
    staged: &'a Staged,
    /// In the order of the staged selections.
    outcomes: &'a [InterfaceOutcome],
    /// In the order of the staged conflicts.
    conflict_outcomes: Vec<InterfaceOutcome>,
}

impl SwapResults<'_> {
    fn of_filter(
        &self,
        position: usize,
        part: &FilterPart,
        attachments: &Attachments,
    ) -> Result<PolicyOutcome> {
        let (mut outcomes, fallbacks) = self.at_one_hook(position);
        outcomes.extend(self.conflicting(part.hook, &part.interfaces));
        let missing = missing(&part.interfaces, &self.staged.interfaces);

        let exclusions = self.staged.selections.iter().flat_map(|(selection, _)| &selection.excluded);
        let problems =
            exclusions.filter(|exclusion| exclusion.filter == position).map(|exclusion| &exclusion.problem);
        let mut policy = PolicyOutcome::new(&part.policy, &missing, &outcomes).with_exclusions(problems);
        policy.notes.extend(fallbacks);
        if !filter_marks(&self.staged.plan, part)? {
            return Ok(policy);
        }
        let unmarked =
            outcomes.into_iter().filter(|outcome| attachments.lacks_mark_headroom(outcome.ifindex));
        Ok(policy.without_marks(unmarked))
    }

    /// Returns one outcome of the filter for each interface, and a warning for each on which tc runs it in place of XDP.
    fn at_one_hook(&self, position: usize) -> (Vec<&InterfaceOutcome>, Vec<Problem>) {
        let mut outcomes = Vec::new();
        let mut fallbacks = Vec::new();
        let selected = self.selected(|selection| selection.runs_completely(position));
        // The selections of an interface are adjacent, and XDP comes first.
        for hooks in selected.chunk_by(|first, second| first.ifindex == second.ifindex) {
            if let [xdp, tc] = hooks
                && let Some(cause) = &xdp.problem
                && tc.problem.is_none()
            {
                outcomes.push(*tc);
                fallbacks.push(tc_fallback(&self.staged.plan, position, cause));
            } else {
                outcomes.push(hooks[0]);
            }
        }
        (outcomes, fallbacks)
    }

    fn of_balancer(&self, position: usize, part: &BalancerPart, site: &Site) -> PolicyOutcome {
        let interfaces = &self.staged.interfaces;
        let mut outcomes = self.selected(|selection| selection.balancers.binary_search(&position).is_ok());
        outcomes.extend(self.conflicting(Hook::Xdp, &part.interfaces));
        let missing = if part.balances { missing(&part.interfaces, interfaces) } else { Vec::new() };
        let egress_errors =
            redirect_targets::egress_errors(part, &outcomes, self.outcomes, interfaces, &site.next_hops);
        PolicyOutcome::new(&part.policy, &missing, &outcomes)
            .with_problems(&egress_errors)
            .with_merging(part, interfaces)
    }

    /// Returns the problems of the interfaces that should record their incoming flows.
    fn recording_problems(&self) -> Vec<Problem> {
        let recording = self.selected(|selection| selection.variant.records_incoming);
        recording.into_iter().filter_map(|outcome| outcome.problem.clone()).collect()
    }

    fn selected(&self, is_wanted: impl Fn(&Selection) -> bool) -> Vec<&InterfaceOutcome> {
        let selections = self.staged.selections.iter().map(|(selection, _)| selection);
        selections
            .zip(self.outcomes)
            .filter(|(selection, _)| is_wanted(selection))
            .map(|(_, outcome)| outcome)
            .collect()
    }

    /// Returns the outcomes of the conflicts that block a policy with this hook and these interfaces.
    fn conflicting(&self, hook: Hook, wanted: &Interfaces) -> Vec<&InterfaceOutcome> {
        let conflicts = self.staged.conflicts.iter().zip(&self.conflict_outcomes);
        conflicts
            .filter(|(conflict, _)| conflict.concerns(hook, wanted))
            .map(|(_, outcome)| outcome)
            .collect()
    }
}

fn conflict_outcome(conflict: &Conflict) -> InterfaceOutcome {
    InterfaceOutcome {
        name: conflict.interface.name.clone(),
        ifindex: conflict.interface.ifindex,
        attachment: None,
        problem: Some(Problem::from(&conflict.error())),
    }
}

fn tc_fallback(plan: &NodePlan, filter: usize, cause: &Problem) -> Problem {
    let lacking = if has_optional_xdp_parts(plan, filter) { ", without Challenge and banFor" } else { "" };
    let detail = format!("the filter runs at TcIngress{lacking}, because {}", cause.message);
    Problem::new(Reason::TcFallback, detail)
}
