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
        let position = self.position_of(name)?;
        let record = &self.records[position];
        match (approve, record.phase) {
            (true, Enforced | Announced) | (false, Rejected) => {}
            (true, AwaitingApproval | Rejected) | (false, _)
                if record.escalation.is_some() && record.is_active() =>
            {
                self.decide_escalation(position, approve)
            }
            (true, AwaitingApproval | Rejected | Doubtful)
                if record.is_active() && !record.patterns.is_empty() =>
            {
                self.edit(position).is_approved = true;
                self.last_seen.insert(name.to_owned(), self.now);
                self.set_phase(position, Enforced);
            }
            (true, phase) => return Err(DecisionError::NotAwaiting { name: name.to_owned(), phase }),
            (false, Enforced) if record.limit.is_some() && !record.is_doubtful => {
                return Err(DecisionError::StatedCapacity(name.to_owned()));
            }
            (false, _) => return self.reject(position),
        }
        Ok(self.records[position].phase)
    }

    /// Approves a limit at a lower rate than the nodes propose, and returns its phase. A later call can change the rate again.
    pub fn approve_limit(&mut self, name: &str, per_second: u32) -> Result<MitigationPhase, DecisionError> {
        let position = self.position_of(name)?;
        let record = &self.records[position];
        let limit = record.limit.ok_or_else(|| DecisionError::NoLimit(name.to_owned()))?;
        if !record.is_doubtful {
            return Err(DecisionError::LimitIsStated(name.to_owned()));
        }
        let proposed = record.proposed_limit.unwrap_or(limit.per_second);
        if !(1..=proposed).contains(&per_second) {
            return Err(DecisionError::LimitOutOfRange { name: name.to_owned(), proposed });
        }
        let phase = self.decide(name, true)?;
        let record = self.edit(position);
        record.is_approved = true;
        record.proposed_limit = Some(proposed);
        record.limit = Some(FlowLimit { per_second, ..limit });
        record.revision += 1;
        Ok(phase)
    }

    /// Applies the value of an approval annotation once. The annotation stays on its object, and must not undo a later command.
    pub fn apply_annotation(&mut self, name: &str, approve: bool) {
        let is_pending = |record: &Mitigation| record.name == name && record.annotation != Some(approve);
        let Some(position) = self.records.iter().position(|record| is_pending(record)) else { return };
        if self.decide(name, approve).is_ok() {
            self.edit(position).annotation = Some(approve);
        }
    }

    /// Rejects the record, and the mined rules for the same flood.
    fn reject(&mut self, position: usize) -> Result<MitigationPhase, DecisionError> {
        let record = &self.records[position];
        let is_itself_with_rules =
            |other: &Mitigation| other.name == record.name && !other.patterns.is_empty();
        let rejected =
            self.active_positions(|other| is_itself_with_rules(other) || standby::replaces(other, record));
        if rejected.is_empty() {
            return Err(DecisionError::NothingToReject(record.name.clone()));
        }
        for position in rejected {
            self.set_phase(position, MitigationPhase::Rejected);
        }
        Ok(MitigationPhase::Rejected)
    }

    fn position_of(&self, name: &str) -> Result<usize, DecisionError> {
        let position = self.records.iter().position(|record| record.name == name);
        position.ok_or_else(|| DecisionError::NotFound(name.to_owned()))
    }
}
