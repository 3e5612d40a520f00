//! Applies the approvals and rejections of users.

use std::sync::Arc;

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
        let position = self.position_of(name)?;
        if approve { self.approve(position) } else { self.reject(position) }
    }

    /// Approves a limit at a lower rate than the nodes propose, and returns its phase. A later call can change the rate again.
    pub fn approve_limit(&mut self, name: &str, per_second: u32) -> Result<MitigationPhase, DecisionError> {
        let position = self.position_of(name)?;
        let record = &self.records[position];
        let limit = record.kind.limit().ok_or_else(|| DecisionError::NoLimit(name.to_owned()))?;
        let is_stated_capacity = !record.is_doubtful;
        if is_stated_capacity {
            return Err(DecisionError::LimitIsStated(name.to_owned()));
        }
        let proposed = limit.proposed_per_second.unwrap_or(limit.rate.per_second);
        if !(1..=proposed).contains(&per_second) {
            return Err(DecisionError::LimitOutOfRange { name: name.to_owned(), proposed });
        }
        let phase = self.approve(position)?;
        let record = self.edit(position);
        record.is_approved = true;
        if let Some(limit) = record.kind.limit_mut() {
            limit.proposed_per_second = Some(proposed);
            limit.rate.per_second = per_second;
        }
        record.revision += 1;
        Ok(phase)
    }

    /// Applies the value of an approval annotation once. The annotation stays on its object, and must not undo a later command.
    pub fn apply_annotation(&mut self, name: &str, approve: bool) {
        let is_pending = |record: &Mitigation| record.name == name && record.annotation != Some(approve);
        let Some(position) = self.records.iter().position(|record| is_pending(record)) else { return };
        let decision = self.decide(name, approve);
        if decision.is_ok() {
            self.edit(position).annotation = Some(approve);
        }
    }

    fn approve(&mut self, position: usize) -> Result<MitigationPhase, DecisionError> {
        use MitigationPhase::{Announced, AwaitingApproval, Doubtful, Enforced, Rejected};
        let record = &self.records[position];
        let name = record.name.clone();
        let phase = record.phase;
        let is_active_escalation = record.is_active() && record.kind.escalation().is_some();
        let has_active_rules = record.is_active() && !record.patterns.is_empty();
        match phase {
            Enforced | Announced => {}
            AwaitingApproval | Rejected if is_active_escalation => self.decide_escalation(position, true),
            AwaitingApproval | Rejected | Doubtful if has_active_rules => {
                let mut approved = self.records_of_flood(position);
                approved.retain(|other| *other == position || self.records[*other].phase == Rejected);
                for position in approved {
                    self.edit(position).is_approved = true;
                    self.last_seen.insert(self.records[position].name.clone(), self.now);
                    self.set_phase(position, Enforced);
                }
            }
            _ => return Err(DecisionError::NotAwaiting { name, phase }),
        }
        Ok(self.records[position].phase)
    }

    fn reject(&mut self, position: usize) -> Result<MitigationPhase, DecisionError> {
        let record = &self.records[position];
        if record.phase == MitigationPhase::Rejected {
            return Ok(MitigationPhase::Rejected);
        }
        if record.is_active() && record.kind.escalation().is_some() {
            self.decide_escalation(position, false);
            return Ok(MitigationPhase::Rejected);
        }
        // A limit that a node has chosen is doubtful. Any other limit is a capacity that a user has stated.
        let is_stated_capacity = record.is_limit() && !record.is_doubtful;
        if record.phase == MitigationPhase::Enforced && is_stated_capacity {
            return Err(DecisionError::StatedCapacity(record.name.clone()));
        }
        self.reject_rules(position)
    }

    fn reject_rules(&mut self, position: usize) -> Result<MitigationPhase, DecisionError> {
        let rejected = self.records_of_flood(position);
        if rejected.is_empty() {
            return Err(DecisionError::NothingToReject(self.records[position].name.clone()));
        }
        for position in rejected {
            if self.records[position].phase != MitigationPhase::Rejected {
                self.set_phase(position, MitigationPhase::Rejected);
            }
        }
        Ok(MitigationPhase::Rejected)
    }

    /// Returns the active records with rules that a decision on this record covers: itself, the nodes' defences against its flood, and
    /// the mined rules for their floods.
    fn records_of_flood(&self, position: usize) -> Vec<usize> {
        let record = &self.records[position];
        let defences = self.active_positions(|other| !other.is_limit() && standby::replaces(record, other));
        let of_nodes =
            Vec::from_iter(defences.iter().map(|position| &self.records[*position]).chain([record]));
        self.active_positions(|other| {
            let is_covered =
                |of_node: &&Arc<Mitigation>| other.name == of_node.name || standby::replaces(other, of_node);
            !other.patterns.is_empty() && of_nodes.iter().any(is_covered)
        })
    }

    fn position_of(&self, name: &str) -> Result<usize, DecisionError> {
        let position = self.records.iter().position(|record| record.name == name);
        position.ok_or_else(|| DecisionError::NotFound(name.to_owned()))
    }
}
