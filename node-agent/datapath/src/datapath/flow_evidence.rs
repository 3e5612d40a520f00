//! Decides what the node can know about its flows, and adapts the programs and the status to that.
//!
//! Other egress programs run after the recorder, and Cilium's translates the node's end of each packet. The agent lacks the
//! capability to read another program's code, so every such program counts. The node then identifies flows by their remote end, and
//! audits that this end stays as it was recorded.

use sluice_abi::FIRST_TRANSLATED_PORT;
use sluice_abi::entry_flags::{CONNECTION, NEEDS_FLOW};
use sluice_plan::{FilterPart, Hook, NodePlan, PolicyRef};

use super::Datapath;
use super::flow_recording::{
    answering_interfaces, egress_filter, matches_connection, matches_flows, may_answer_clients,
    parts_reading_flows, parts_with,
};
use crate::egress_hook::has_other_program;
use crate::error::{Problem, reason};
use crate::load::entries;
use crate::outcome::PolicyOutcome;
use crate::select::{Exclusion, LocalInterface, Selection, selects};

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

impl Datapath {
    /// Inspects the interfaces by which the node would answer under this plan.
    pub(super) fn evidence(&self, plan: &NodePlan, interfaces: &[LocalInterface]) -> Evidence {
        let protections = plan.filters.parts.iter().filter(|part| part.is_sampled());
        let parts: Vec<&FilterPart> = protections.chain(parts_reading_flows(plan)).collect();
        let is_selected = |interface: &LocalInterface| {
            parts.iter().any(|part| selects(&part.interfaces, interface))
                || (!plan.balancers.parts.is_empty() && may_answer_clients(interface))
        };
        let own = [self.recorders.hook(), self.clamp.hook()];
        let later = answering_interfaces(interfaces, is_selected).into_iter().filter(|interface| {
            let ifindex = interface.ifindex;
            has_other_program(ifindex, own, egress_filter(&self.links)(ifindex)).unwrap_or(true)
        });
        let later_programs: Vec<_> =
            later.map(|one| LaterProgram { interface: one.name.clone(), ifindex: one.ifindex }).collect();
        let failed = later_programs.iter().filter_map(|later| {
            let (name, cause) = (&later.interface, self.recorders.audit_failure(later.ifindex)?);
            let detail = format!(
                "interface {name}: cannot verify the recorded flows ({cause}), so this node skips mitigation rules that depend on \
                 flows, a filter's `connection` and banFor may be wrong, and allowEstablished may miss replies; `bpftool net show dev {name}` lists the programs"
            );
            Some(Problem::new(reason::NO_FLOW_EVIDENCE, detail))
        });
        let gaps = self.recorders.failures().iter().cloned().chain(failed).collect();
        Evidence { later_programs, gaps }
    }

    pub(super) fn has_flow_evidence(&self) -> bool {
        self.recorders.is_complete()
            && self.current.as_ref().is_some_and(|current| current.evidence.gaps.is_empty())
    }

    /// Returns the interfaces at whose egress another program ran when the active plan was staged.
    pub(super) fn later_programs(&self) -> &[LaterProgram] {
        self.current.as_ref().map_or(&[], |current| &current.evidence.later_programs)
    }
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
            let own = entries(plan).enumerate().take(part.end.into()).skip(part.first.into());
            let dependent: Vec<usize> = own
                .filter(|(_, entry)| entry.flags & (NEEDS_FLOW | CONNECTION) != 0)
                .map(|(at, _)| at)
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
        let reading = parts_reading_flows(plan);
        let [matching, with_connection] =
            [matches_flows, matches_connection].map(|test| parts_with(plan, test));
        for outcome in policies {
            if outcome.policy.is_protection()
                || reading.iter().any(|part| part.policy.uid == outcome.policy.uid)
            {
                outcome.notes.extend(self.warnings(&outcome.policy, &matching, &with_connection));
            }
        }
    }

    fn warnings(
        &self,
        policy: &PolicyRef,
        matching: &[&FilterPart],
        with_connection: &[&FilterPart],
    ) -> Vec<Problem> {
        let part = matching.iter().find(|part| part.policy.uid == policy.uid);
        let (field, ports) = if with_connection.iter().any(|part| part.policy.uid == policy.uid) {
            ("`connection`", "every UDP port".to_owned())
        } else {
            ("allowEstablished", format!("the UDP ports from {FIRST_TRANSLATED_PORT} on"))
        };
        let effect = if part.is_some_and(|part| part.hook == Hook::TcEgress) {
            "any local port can send to a remote address and port that has sent to the node".to_owned()
        } else {
            format!("a remote address and port that the node has sent to can reach {ports}")
        };
        // Only a firewall promises to tell the flows of one remote end apart.
        let later = self.later_programs.first().filter(|_| part.is_some_and(|part| !part.spares_flows));
        let coarse = later.map(|LaterProgram { interface, .. }| Problem {
            policy: None,
            reason: reason::COARSE_FLOW_MATCHING.into(),
            detail: format!(
                "interface {interface}: another eBPF program at tc egress may translate ports, so {field} ignores the local \
                 port; {effect}, but cannot open a TCP connection"
            ),
        });
        self.gaps.iter().cloned().chain(coarse).collect()
    }
}
