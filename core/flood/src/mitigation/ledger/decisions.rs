//! Applies the approvals and rejections of users.

use sluice_plan::FlowLimit;

use super::{Ledger, standby};
use crate::mitigation::record::{Mitigation, MitigationPhase};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecisionError {
    #[error("there is no mitigation {0}: `kubectl sluice mitigations` lists them")]
    NotFound(String),
    #[error(
        "{name} has the phase {phase}: only a mitigation in AwaitingApproval can be approved, a doubtful one that has a limit, or a rejected one while its flood lasts"
    )]
    NotAwaiting { name: String, phase: MitigationPhase },
    #[error("{0} has ended or has no rules, so there is nothing to reject")]
    NothingToReject(String),
    #[error("{0} enforces a capacity that a policy or a Service states: raise or remove that capacity")]
    StatedCapacity(String),
    #[error("{0} has no limit that could be changed: approve it without --limit")]
    NoLimit(String),
    #[error("{0} enforces a capacity that a policy or a Service states: change the rate there")]
    LimitIsStated(String),
    #[error(
        "{name} proposes {proposed} per second: write a limit from 1 to {proposed}, or state a higher capacity for the service"
    )]
    LimitOutOfRange { name: String, proposed: u32 },
}

impl Ledger {
    /// Approves or rejects a mitigation, and returns its phase. Repeating a decision changes nothing, and an approval undoes a
    /// rejection.
    pub fn decide(&mut self, name: &str, approve: bool) -> Result<MitigationPhase, DecisionError> {
        use MitigationPhase::{Announced, AwaitingApproval, Doubtful, Enforced, Rejected};
        let at = self.records.iter().position(|record| record.name == name);
        let at = at.ok_or_else(|| DecisionError::NotFound(name.to_owned()))?;
        let record = &self.records[at];
        match (approve, record.phase) {
            (true, Enforced | Announced) | (false, Rejected) => {}
            (true, AwaitingApproval | Rejected) | (false, _)
                if record.escalation.is_some() && record.is_active() =>
            {
                self.decide_escalation(at, approve)
            }
            (true, AwaitingApproval | Rejected | Doubtful)
                if record.is_active() && !record.patterns.is_empty() =>
            {
                self.edit(at).is_approved = true;
                self.last_seen.insert(name.to_owned(), self.now);
                self.set_phase(at, Enforced);
            }
            (true, phase) => return Err(DecisionError::NotAwaiting { name: name.to_owned(), phase }),
            (false, Enforced) if record.limit.is_some() && !record.is_doubtful => {
                return Err(DecisionError::StatedCapacity(name.to_owned()));
            }
            (false, _) => {
                let has_rules = |other: &Mitigation| other.name == name && !other.patterns.is_empty();
                let rejected = self.active(|other| has_rules(other) || standby::replaces(other, record));
                rejected.iter().for_each(|at| self.set_phase(*at, Rejected));
                return rejected
                    .first()
                    .map(|_| Rejected)
                    .ok_or_else(|| DecisionError::NothingToReject(name.to_owned()));
            }
        }
        Ok(self.records[at].phase)
    }

    /// Approves a limit at a lower rate than the nodes propose, and returns its phase. A later call can change the rate again.
    pub fn approve_limit(&mut self, name: &str, per_second: u32) -> Result<MitigationPhase, DecisionError> {
        let at = self.records.iter().position(|record| record.name == name);
        let at = at.ok_or_else(|| DecisionError::NotFound(name.to_owned()))?;
        let record = &self.records[at];
        let limit = record.limit.ok_or_else(|| DecisionError::NoLimit(name.to_owned()))?;
        if !record.is_doubtful {
            return Err(DecisionError::LimitIsStated(name.to_owned()));
        }
        let proposed = record.proposed_limit.unwrap_or(limit.per_second);
        if !(1..=proposed).contains(&per_second) {
            return Err(DecisionError::LimitOutOfRange { name: name.to_owned(), proposed });
        }
        let phase = self.decide(name, true)?;
        let record = self.edit(at);
        record.is_approved = true;
        record.proposed_limit = Some(proposed);
        record.limit = Some(FlowLimit { per_second, ..limit });
        record.revision += 1;
        Ok(phase)
    }

    /// Applies the value of an approval annotation once. The annotation stays on its object, and must not undo a later command.
    pub fn apply_annotation(&mut self, name: &str, approve: bool) {
        let at =
            self.records.iter().position(|record| record.name == name && record.annotation != Some(approve));
        if let Some(at) = at.filter(|_| self.decide(name, approve).is_ok()) {
            self.edit(at).annotation = Some(approve);
        }
    }
}
