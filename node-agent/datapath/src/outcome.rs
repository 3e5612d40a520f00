//! Results of applying a plan on this node, per interface and per policy.

use std::collections::BTreeMap;
use std::time::Duration;

use sluice_plan::protocol::TCP;
use sluice_plan::{BalancerPart, PolicyRef, Probe};
use sluice_problem::{Problem, Reason};

use crate::bpf::LinkMode;
use crate::error::Error;
use crate::load::ProgramFacts;
use crate::readback::ReadBack;
use crate::select::LocalInterface;
use crate::sets::SetOutcome;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// `None` if the plan selects no interface of this node, so that no program is loaded.
    pub read_back: Option<ReadBack>,
    pub interfaces: Vec<InterfaceOutcome>,
    pub policies: Vec<PolicyOutcome>,
    /// The plan's address sets, which were read back when they were created.
    pub sets: BTreeMap<String, SetOutcome>,
    /// The active program with the most verified instructions.
    pub program: Option<ProgramFacts>,
    /// The slowest program's time for a plain packet from an unrelated host, in nanoseconds.
    pub ns_per_packet: Option<u32>,
    /// The number of newly loaded programs.
    pub loaded: usize,
    /// The time from the start of staging until every link ran the plan.
    pub took: Duration,
}

/// An interface that a policy selects, or that waits to be detached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InterfaceOutcome {
    pub name: String,
    pub ifindex: u32,
    /// `None` if no Sluice program is attached. If `problem` is also `None`, the interface was removed during
    /// the apply.
    pub attachment: Option<Attachment>,
    /// The reason why the plan is not active on this interface. Any previous program keeps running.
    pub problem: Option<Problem>,
}

impl InterfaceOutcome {
    /// Whether the plan becomes active here in the node's turn.
    pub fn is_waiting(&self) -> bool {
        self.problem.as_ref().is_some_and(|problem| problem.reason == Reason::Pending)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attachment {
    /// The program that `ip link` shows, which is usually the root.
    pub program_id: u32,
    pub mode: LinkMode,
    /// The reason why `attach.mode: Auto` fell back to generic XDP.
    pub fallback: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyOutcome {
    pub policy: PolicyRef,
    /// The interfaces on which the policy is active, each with the outcome at the policy's hook.
    pub interfaces: Vec<InterfaceOutcome>,
    /// The number of selected interfaces, including missing ones.
    pub selected: usize,
    /// Empty if the policy is programmed.
    pub problems: Vec<Problem>,
    /// Warnings that do not fail the policy.
    pub notes: Vec<Problem>,
}

impl PolicyOutcome {
    /// Combines the outcomes of a policy's interfaces with the errors for its missing interfaces.
    pub(crate) fn new(
        policy: &PolicyRef,
        missing: &[Error],
        selected: &[&InterfaceOutcome],
    ) -> PolicyOutcome {
        let mut combined = PolicyOutcome {
            policy: policy.clone(),
            interfaces: Vec::new(),
            selected: missing.len(),
            problems: missing.iter().map(Problem::from).collect(),
            notes: Vec::new(),
        };
        for &outcome in selected {
            // An interface that was removed during the apply has neither a problem nor an attachment.
            if let Some(problem) = &outcome.problem {
                combined.selected += 1;
                combined.problems.push(problem.clone());
            } else if let Some(attachment) = &outcome.attachment {
                combined.selected += 1;
                combined.interfaces.push(outcome.clone());
                if let Some(detail) = &attachment.fallback {
                    combined.notes.push(Problem::new(Reason::GenericFallback, detail.clone()));
                }
            }
        }
        combined
    }

    /// Adds problems to those of the selected interfaces.
    pub(crate) fn with_problems(mut self, errors: &[Error]) -> PolicyOutcome {
        self.problems.extend(errors.iter().map(Problem::from));
        self
    }

    /// Reports the interfaces whose packets are too large for a load balancer's tunnel. That is only a warning for a Service, which
    /// works without the tunnel. It is also only a warning if the hardware merges, because a hypervisor may never use that offload.
    pub(crate) fn with_merging(
        mut self,
        part: &BalancerPart,
        interfaces: &[LocalInterface],
    ) -> PolicyOutcome {
        if !part.balances || part.service.without_tunnel {
            return self;
        }
        let has_fallback = part.settings.probe == Probe::Tunnel;
        let has_tcp = part.vips.iter().any(|vip| vip.protocol == TCP);
        let is_generic = |outcome: &&InterfaceOutcome| {
            outcome.attachment.as_ref().is_some_and(|attachment| attachment.mode == LinkMode::Generic)
        };
        for outcome in self.interfaces.iter().filter(is_generic) {
            let Some(interface) = interfaces.iter().find(|interface| interface.ifindex == outcome.ifindex)
            else {
                continue;
            };
            let name = &outcome.name;
            if let Some(fix) = &interface.merging_fix {
                let detail =
                    format!("interface {name}: GRO makes packets too large for the tunnel: run {fix}");
                let list = if has_fallback { &mut self.notes } else { &mut self.problems };
                list.push(Problem::new(Reason::PacketsMerged, detail));
            }
            if let Some(fix) = &interface.hardware_merging_fix
                && (has_tcp || has_fallback)
            {
                let detail = format!(
                    "interface {name}: the hypervisor or the NIC merges TCP segments (rx-gro-hw), so uploads stall in the tunnel: {fix}"
                );
                self.notes.push(Problem::new(Reason::PacketsMerged, detail));
            }
        }
        self
    }

    /// Adds one problem for each interface that selects the filter and runs without it.
    pub(crate) fn with_exclusions<'a>(
        mut self,
        problems: impl Iterator<Item = &'a Problem>,
    ) -> PolicyOutcome {
        for problem in problems {
            self.selected += 1;
            self.problems.push(problem.clone());
        }
        self
    }

    /// Adds a warning for each interface on which the policy is active but cannot mark packets.
    pub(crate) fn without_marks<'a>(
        mut self,
        interfaces: impl Iterator<Item = &'a InterfaceOutcome>,
    ) -> PolicyOutcome {
        let active = interfaces.filter(|outcome| outcome.problem.is_none());
        let notes = active.map(|InterfaceOutcome { name, .. }| Problem {
            reason: Reason::MarkNotPossible, message: format!(
                "interface {name}: packets pass unmarked because the driver or the kernel has no XDP metadata: set \
                 attach.hook: TcIngress"
            ),
        });
        self.notes.extend(notes);
        self
    }
}

#[cfg(test)]
mod tests {
    use sluice_plan::VipRef;
    use sluice_plan::protocol::UDP;

    use super::*;

    #[test]
    fn a_merging_hypervisor_is_a_warning_in_generic_mode() {
        let all = [LocalInterface {
            ifindex: 2,
            hardware_merging_fix: Some("fix".into()),
            ..LocalInterface::default()
        }];
        for (mode, probe, protocol, warnings) in [
            (LinkMode::Generic, Probe::Tcp, TCP, 1),
            (LinkMode::Generic, Probe::Tcp, UDP, 0),
            // All Services of a node leave the tunnel together, so a new TCP port must not change that.
            (LinkMode::Generic, Probe::Tunnel, UDP, 1),
            (LinkMode::Native, Probe::Tunnel, TCP, 0),
        ] {
            let vip = VipRef { address: [192, 0, 2, 10].into(), port: 80, protocol, name: "web".into() };
            let mut part = BalancerPart { balances: true, vips: vec![vip], ..BalancerPart::default() };
            part.settings.probe = probe;
            let attachment = Some(Attachment { program_id: 1, mode, fallback: None });
            let interface = InterfaceOutcome { name: "ens3".into(), ifindex: 2, attachment, problem: None };
            let outcome = PolicyOutcome::new(&part.policy, &[], &[&interface]).with_merging(&part, &all);
            assert_eq!(outcome.problems, []);
            assert_eq!(outcome.notes.len(), warnings, "{mode:?} {part:?}");
        }
    }
}
