//! Keeps the helper programs at tc egress attached where the active plan needs them: the flow recorder, and a backend's MSS clamp.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;

use sluice_plan::{FilterPart, Hook, NodePlan};
use sluice_problem::{Problem, Reason};

use super::active_plan::ActivePlan;
use super::attachments::Attachments;
use super::drift::Drift;
use super::flow_evidence::{Evidence, LaterProgram};
use super::flow_recording::{
    answering_interfaces, has_balanced_flows, is_challenge, may_answer_clients, parts_reading_flows,
    parts_with,
};
use super::interfaces::{interface_exists, name_of};
use crate::balancer::Site;
use crate::egress_hook::{Damage, has_other_program};
use crate::error::Result;
use crate::flow_recorders::FlowRecorders;
use crate::flow_recorders::open_connections::Connection;
use crate::mss_clamp::{MssClamp, Needs};
use crate::outcome::PolicyOutcome;
use crate::select::{LocalInterface, selects};

pub struct EgressPrograms {
    recorders: FlowRecorders,
    clamp: MssClamp,
}

impl EgressPrograms {
    pub fn open(root: &Path) -> Result<EgressPrograms> {
        Ok(EgressPrograms { recorders: FlowRecorders::open(root)?, clamp: MssClamp::open(root)? })
    }

    pub fn avoid_tcx(&mut self) {
        self.recorders.avoid_tcx();
        self.clamp.avoid_tcx();
    }

    pub fn seed_flow_table(&mut self, now: Instant) -> Option<JoinHandle<()>> {
        self.recorders.seed(now)
    }

    pub fn flow_table(&self) -> Option<Arc<OwnedFd>> {
        self.recorders.table()
    }

    pub fn refuse_flow(&self, connection: &Connection) -> io::Result<()> {
        self.recorders.refuse(connection)
    }

    /// Whether the flow table has every flow that the node sends on.
    pub fn has_flow_evidence(&self, active: &ActivePlan) -> bool {
        self.recorders.is_complete() && active.evidence().gaps.is_empty()
    }

    /// See [`MssClamp::lower`].
    pub fn lower_mss(&mut self, needs: &Needs) -> Result<()> {
        self.clamp.lower(needs)
    }

    /// Attaches the MSS clamp wherever it is needed.
    ///
    /// A failure is only a warning, because the backend still serves. `policies` ends with the balancers, in the plan's order.
    pub fn attach_clamp(
        &mut self,
        needs: &Needs,
        active: &ActivePlan,
        attachments: &Attachments,
        policies: &mut [PolicyOutcome],
    ) {
        let causes = match self.clamp.follow(needs, |ifindex| attachments.egress_filter(ifindex)) {
            Ok(failures) => failures
                .iter()
                .filter(|(ifindex, _)| interface_exists(*ifindex))
                .map(|(ifindex, error)| {
                    format!("interface {}: {error}", name_of(active.interfaces(), *ifindex))
                })
                .collect(),
            Err(error) => vec![error.to_string()],
        };
        for cause in causes {
            let detail = format!("uploads depend on ICMP, and drains can reset connections: {cause}");
            tracing::warn!("{detail}");
            let balancers = &active.plan().balancers.parts;
            for (part, outcome) in balancers.iter().rev().zip(policies.iter_mut().rev()) {
                if needs.includes(part) {
                    outcome.notes.push(Problem::new(Reason::NoEgressProgram, detail.clone()));
                }
            }
        }
    }

    /// `seed` is the node's [`State::limit_seed`](crate::State::limit_seed).
    pub fn attach_recorders(
        &mut self,
        active: &ActivePlan,
        site: &Site,
        seed: u64,
        attachments: &Attachments,
    ) -> Result<()> {
        let wanted = recorded_interfaces(active, site, attachments);
        let audited: Vec<u32> = active.evidence().later_programs.iter().map(|later| later.ifindex).collect();
        self.recorders.attach_to(&wanted, &audited, seed, |ifindex| attachments.egress_filter(ifindex))
    }

    pub fn detach_all(&mut self) -> Result<()> {
        // Without interfaces, no recorder is loaded.
        let unused_seed = 0;
        self.recorders.attach_to(&[], &[], unused_seed, |_| None)?;
        self.clamp.follow(&Needs::default(), |_| None)?;
        Ok(())
    }

    /// Inspects the interfaces by which the node would answer under this plan.
    pub fn evidence(
        &self,
        plan: &NodePlan,
        interfaces: &[LocalInterface],
        attachments: &Attachments,
    ) -> Evidence {
        let protections = plan.filters.parts.iter().filter(|part| part.is_sampled());
        let parts: Vec<&FilterPart> = protections.chain(parts_reading_flows(plan)).collect();
        let is_selected = |interface: &LocalInterface| {
            parts.iter().any(|part| selects(&part.interfaces, interface))
                || (!plan.balancers.parts.is_empty() && may_answer_clients(interface))
        };

        let own_hooks = [self.recorders.hook(), self.clamp.hook()];
        let mut evidence = Evidence { later_programs: Vec::new(), gaps: self.recorders.failures().to_vec() };
        for interface in answering_interfaces(interfaces, is_selected) {
            let ifindex = interface.ifindex;
            // If the query fails, assume that there is such a program.
            let has_later_program =
                has_other_program(ifindex, own_hooks, attachments.egress_filter(ifindex)).unwrap_or(true);
            if !has_later_program {
                continue;
            }
            evidence.later_programs.push(LaterProgram { interface: interface.name.clone(), ifindex });
            if let Some(cause) = self.recorders.audit_failure(ifindex) {
                evidence.gaps.push(failed_audit(&interface.name, &cause));
            }
        }
        evidence
    }

    /// `applied` has the interfaces at the last apply.
    pub fn drift(&self, attachments: &Attachments, applied: &[LocalInterface]) -> Vec<Drift> {
        let filter_of = |ifindex| attachments.egress_filter(ifindex);
        let mut damaged = self.recorders.damage(filter_of);
        damaged.extend(self.clamp.damage(filter_of));

        let mut drift = Vec::new();
        for (ifindex, damage) in damaged {
            if !interface_exists(ifindex) {
                continue;
            }
            let interface = name_of(applied, ifindex);
            drift.push(match damage {
                Damage::Detached => Drift::LinkGone { interface },
                Damage::Displaced => Drift::Displaced { interface },
                Damage::Unpinned => Drift::LinkUnpinned { interface },
            });
        }
        drift
    }
}

/// Returns the interfaces that need the flow recorder.
fn recorded_interfaces<'a>(
    active: &'a ActivePlan,
    site: &Site,
    attachments: &Attachments,
) -> Vec<&'a LocalInterface> {
    let plan = active.plan();
    let mut selected = active.sampled_interfaces();
    selected.extend(active.interfaces_selected_by(&parts_reading_flows(plan)));
    // A challenge needs the node's SYN-ACKs, to recognise completed handshakes.
    selected.extend(active.interfaces_selected_by(&parts_with(plan, is_challenge)));

    let balancers_need_flows = has_balanced_flows(plan, site);
    let is_selected = |interface: &LocalInterface| {
        selected.contains(&interface.ifindex) || (balancers_need_flows && may_answer_clients(interface))
    };
    let mut recorded = answering_interfaces(active.interfaces(), is_selected);

    // Only filters read the flows of an interface without Ethernet, so it needs the recorder only beside a filter.
    for interface in active.interfaces().iter().filter(|interface| interface.without_ethernet) {
        let ifindex = interface.ifindex;
        let has_filter =
            attachments.has_link(ifindex, Hook::TcIngress) || attachments.has_link(ifindex, Hook::TcEgress);
        if has_filter && selected.contains(&ifindex) {
            recorded.push(interface);
        }
    }
    recorded
}

fn failed_audit(name: &str, cause: &str) -> Problem {
    let detail = format!(
        "interface {name}: cannot verify the recorded flows ({cause}), so this node skips mitigation rules that depend on \
         flows, a filter's `connection` and banFor may be wrong, and allowEstablished may miss replies; `bpftool net show dev {name}` lists the programs"
    );
    Problem::new(Reason::NoFlowEvidence, detail)
}
