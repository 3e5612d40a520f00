//! Derives from a record the approvals, rejections and limits that go into the nodes' plans.

use sluice_plan::{Approval, Capacity, Rejection, StandbyDefence};
use sluice_policy::StandbyDecisions;

use super::{Mitigation, MitigationPhase};
use crate::mine::Pattern;

impl Mitigation {
    /// Adds what the nodes must do because of this record.
    pub fn add_decisions(&self, decisions: &mut StandbyDecisions) {
        decisions.rejections.extend(self.rejections());
        decisions.approvals.extend(self.approval());
        if !self.is_active() {
            return;
        }
        let Some(capacity) = self.unstated_capacity() else { return };
        match self.phase {
            MitigationPhase::Enforced if self.is_approved => {
                decisions.approved_limits.push((self.load(), capacity))
            }
            MitigationPhase::Enforced => decisions.automatic_limits.push((self.load(), capacity)),
            MitigationPhase::Rejected => decisions.rejected_limits.push(Rejection {
                target: capacity.target,
                protocol: Some(capacity.protocol),
                destination_port: Some(*capacity.ports.start()),
            }),
            _ => {}
        }
    }

    /// Returns the traffic against which nodes must arm no defence, because a user has rejected this mitigation.
    pub fn rejections(&self) -> impl Iterator<Item = Rejection> {
        let is_rejected = self.is_active() && self.phase == MitigationPhase::Rejected && !self.is_limit();
        let rejected_patterns = if is_rejected { self.patterns.as_slice() } else { &[] };
        let services = rejected_patterns.iter().map(Pattern::service);
        services.map(|(protocol, destination_port)| Rejection {
            target: self.target,
            protocol,
            destination_port,
        })
    }

    /// Returns the defence that nodes may arm because a user has approved this record.
    pub fn approval(&self) -> Option<Approval> {
        let is_approved = self.is_standby() && self.is_approved && self.phase == MitigationPhase::Enforced;
        if !is_approved || self.is_limit() {
            return None;
        }
        let defence = self.defence()?;
        let (_, destination_port) = self.patterns.first()?.service();
        Some(Approval { target: self.target, defence, vector: self.vector(), destination_port })
    }

    /// Returns the name of the counter under which the nodes count the drops of its defence.
    pub fn defence_counter(&self) -> Option<&'static str> {
        let defence = if self.is_overload() { StandbyDefence::Capacity } else { self.defence()? };
        Some(defence.counter())
    }

    fn defence(&self) -> Option<StandbyDefence> {
        let pattern = self.patterns.first()?;
        StandbyDefence::ALL.into_iter().find(|defence| pattern.defence() == Some((*defence).into()))
    }

    /// Returns its limit, unless the nodes enforce that because a policy states it.
    fn unstated_capacity(&self) -> Option<Capacity> {
        if !self.is_doubtful {
            return None;
        }
        let (protocol, port) = self.patterns.first()?.service();
        Some(Capacity {
            target: self.target,
            protocol: protocol?,
            ports: port?..=port?,
            limit: self.kind.limit()?.rate,
            shares: Vec::new(),
        })
    }
}
