//! Checks that the flow table shows packets as they leave the node, and withholds the mitigations that need it if not.
//!
//! Other egress programs run after the recorder. One that translates ports, as Cilium's does, makes answered clients look ignored.
//! The agent lacks the capability to read another program's code, so every such program counts.

use sluice_abi::entry_flags::{CONNECTION, NEEDS_FLOW};
use sluice_plan::{FilterPart, NodePlan};

use super::Datapath;
use super::flow_recording::{answering_interfaces, egress_filter, parts_with_flags};
use crate::egress_hook::has_other_program;
use crate::error::{Problem, reason};
use crate::load::entries;
use crate::select::{Exclusion, LocalInterface, Selection, selects};

impl Datapath {
    /// Returns the reasons why the flow table would miss flows under this plan.
    pub(super) fn evidence_gaps(&self, plan: &NodePlan, interfaces: &[LocalInterface]) -> Vec<Problem> {
        let protections = plan.filters.parts.iter().filter(|part| part.is_sampled());
        let parts: Vec<&FilterPart> = protections.chain(parts_with_flags(plan, CONNECTION)).collect();
        let is_selected =
            |interface: &LocalInterface| parts.iter().any(|part| selects(&part.interfaces, interface));
        let unverified = answering_interfaces(interfaces, is_selected)
            .into_iter()
            .filter_map(|interface| self.later_program(interface));
        self.recorders.failures().iter().cloned().chain(unverified).collect()
    }

    pub(super) fn has_flow_evidence(&self) -> bool {
        self.recorders.is_complete()
            && self.current.as_ref().is_some_and(|current| current.evidence_gaps.is_empty())
    }

    fn later_program(&self, LocalInterface { name, ifindex, .. }: &LocalInterface) -> Option<Problem> {
        let own = [self.recorders.hook(), self.clamp.hook()];
        let cause = match has_other_program(*ifindex, own, egress_filter(&self.links)(*ifindex)) {
            Ok(false) => return None,
            Ok(true) => "another eBPF program at tc egress may translate them".to_owned(),
            Err(error) => format!("listing the programs at tc egress failed: {error}"),
        };
        let detail = format!(
            "interface {name}: cannot verify the recorded flows ({cause}), so this node skips mitigation rules that depend on \
             flows, and a filter's `connection` may be wrong; `bpftool net show dev {name}` lists the programs"
        );
        Some(Problem { reason: reason::NO_FLOW_EVIDENCE.into(), detail })
    }
}

/// If there is a gap, leaves out each mitigation's rule that tells clients from a flood by their flows, even an active one.
///
/// A user's filter keeps running, because leaving it out would open a firewall.
pub(super) fn withhold_mitigations(plan: &NodePlan, gaps: &[Problem], selection: &mut Selection) {
    let Some(gap) = gaps.first() else { return };
    for filter in selection.filters.clone() {
        let part = &plan.filters.parts[filter];
        let own = entries(plan).enumerate().take(part.end.into()).skip(part.first.into());
        let dependent: Vec<usize> =
            own.filter(|(_, entry)| entry.flags & (NEEDS_FLOW | CONNECTION) != 0).map(|(at, _)| at).collect();
        if part.spares_flows && !dependent.is_empty() {
            selection.exclude_entries(plan, &dependent, Exclusion { filter, problem: gap.clone() });
        }
    }
}
