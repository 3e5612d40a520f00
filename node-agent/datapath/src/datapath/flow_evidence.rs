//! Describes how far the node can trust its flow table, and adapts the programs and the status to that.
//!
//! Other egress programs run after the recorder, and Cilium's translates the node's end of each packet. The agent lacks the
//! capability to read another program's code, so every such program counts. The node then identifies flows by their remote end, and
//! audits that this end stays as it was recorded.

use sluice_abi::FIRST_TRANSLATED_PORT;
use sluice_abi::entry_flags::{CONNECTION, NEEDS_FLOW};
use sluice_plan::{FilterPart, Hook, NodePlan, PolicyRef};
use sluice_problem::{Problem, Reason};

use super::flow_recording::{matches_connection, matches_flows, parts_reading_flows, parts_with};
use crate::load::entries;
use crate::outcome::PolicyOutcome;
use crate::select::{Exclusion, Selection};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Evidence {
    /// The interfaces at whose egress another eBPF program runs.
    pub later_programs: Vec<LaterProgram>,
    /// The reasons why the flow table misses flows.
    pub gaps: Vec<Problem>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LaterProgram {
    pub interface: String,
    pub ifindex: u32,
}

impl Evidence {
    /// Adapts an interface's program. With a gap, it leaves out each mitigation's rule that tells clients from a flood by their flows.
    ///
    /// A user's filter keeps running, because leaving it out would open a firewall.
    pub(super) fn adapt(&self, plan: &NodePlan, selection: &mut Selection) {
        selection.variant.has_later_program = !self.later_programs.is_empty();
        let Some(gap) = self.gaps.first() else { return };
        for filter in selection.filters.clone() {
            let part = &plan.filters.parts[filter];
            let filter_entries = entries(plan).enumerate().take(part.end.into()).skip(part.first.into());
            let dependent: Vec<usize> = filter_entries
                .filter(|(_, entry)| entry.flags & (NEEDS_FLOW | CONNECTION) != 0)
                .map(|(number, _)| number)
                .collect();
            if part.spares_flows && !dependent.is_empty() {
                selection.exclude_entries(plan, &dependent, Exclusion { filter, problem: gap.clone() });
            }
        }
    }

    /// Adds the warnings to each policy that needs flows.
    pub(super) fn warn(&self, plan: &NodePlan, policies: &mut [PolicyOutcome]) {
        if self.gaps.is_empty() && self.later_programs.is_empty() {
            return;
        }
        let reading_flows = parts_reading_flows(plan);
        let matching_flows = parts_with(plan, matches_flows);
        let with_connection = parts_with(plan, matches_connection);
        for outcome in policies {
            if outcome.policy.is_protection()
                || reading_flows.iter().any(|part| part.policy.uid == outcome.policy.uid)
            {
                outcome.notes.extend(self.warnings(&outcome.policy, &matching_flows, &with_connection));
            }
        }
    }

    /// Returns the gaps, and a warning if another egress program makes the policy ignore the local ports of flows.
    fn warnings(
        &self,
        policy: &PolicyRef,
        matching_flows: &[&FilterPart],
        with_connection: &[&FilterPart],
    ) -> Vec<Problem> {
        let mut warnings = self.gaps.clone();
        let Some(LaterProgram { interface, .. }) = self.later_programs.first() else { return warnings };
        let Some(part) = matching_flows.iter().find(|part| part.policy.uid == policy.uid) else {
            return warnings;
        };
        // A mitigation needs no warning: only a user's filter promises to tell the flows of one remote end apart.
        if part.spares_flows {
            return warnings;
        }
        let (field, ports) = if with_connection.iter().any(|part| part.policy.uid == policy.uid) {
            ("`connection`", "every UDP port".to_owned())
        } else {
            ("allowEstablished", format!("the UDP ports from {FIRST_TRANSLATED_PORT} on"))
        };
        let effect = if part.hook == Hook::TcEgress {
            "any local port can send to a remote address and port that has sent to the node".to_owned()
        } else {
            format!("a remote address and port that the node has sent to can reach {ports}")
        };
        let detail = format!(
            "interface {interface}: another eBPF program at tc egress may translate ports, so {field} ignores the local \
             port; {effect}, but cannot open a TCP connection"
        );
        warnings.push(Problem::new(Reason::CoarseFlowMatching, detail));
        warnings
    }
}
