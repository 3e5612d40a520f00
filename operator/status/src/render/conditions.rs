//! Builds status conditions, updating a condition's transition time only when its status changes.

use sluice_crds::{Condition, condition_type};
use sluice_policy::short_list;
use sluice_problem::{Problem, Reason};

use super::readiness::{Readiness, enforcing, readiness};
use super::stall;
use crate::api_time::to_api_time;
use crate::input::StatusInput;
use crate::progress::NodeCounts;

/// The maximum number of rules that a condition's message lists.
const MAX_NAMED_RULES: usize = 10;
/// The index gives this generation to the rules that a renamed or recreated filter takes over from its predecessor.
const PREDECESSOR_GENERATION: i64 = 0;
/// The generation of an XdpNode or an XdpMitigation, whose spec never changes.
pub(super) const FIXED_GENERATION: i64 = 1;

/// Builds the conditions of one object. `previous` supplies the transition times of unchanged conditions.
pub struct Conditions<'a> {
    previous: &'a [Condition],
    generation: i64,
    now: jiff::Timestamp,
    conditions: Vec<Condition>,
}

impl<'a> Conditions<'a> {
    pub fn new(previous: &'a [Condition], generation: i64, now: jiff::Timestamp) -> Conditions<'a> {
        Conditions { previous, generation, now, conditions: Vec::new() }
    }

    pub fn set(&mut self, kind: &str, status: bool, reason: Reason, message: String) {
        self.push(kind, if status { "True" } else { "False" }, reason, message);
    }

    pub fn set_unknown(&mut self, kind: &str, reason: Reason, message: String) {
        self.push(kind, "Unknown", reason, message);
    }

    /// Adds Ready. If that is false, also adds Reconciling or Stalled. Every kind that users write ends its conditions here.
    pub(crate) fn conclude(
        mut self,
        input: &StatusInput,
        is_ready: bool,
        why: Reason,
        message: String,
    ) -> Vec<Condition> {
        let (is_ready, why, message) = match &input.blocked_deletion {
            Some(blocked) if is_ready => (false, blocked.reason, format!("{message}; {}", blocked.message)),
            _ => (is_ready, why, message),
        };
        self.set(condition_type::READY, is_ready, why, message.clone());
        if !is_ready {
            let judgement = stall::judge(input, why, self.previous, self.generation, self.now);
            self.set(judgement.condition_type, true, judgement.reason, message);
            if let Some(since) = judgement.waiting_since
                && let Some(condition) = self.conditions.last_mut()
            {
                condition.last_transition_time = to_api_time(since);
            }
        }
        self.conditions
    }

    fn push(&mut self, kind: &str, status: &str, reason: Reason, message: String) {
        let before = self.previous.iter().find(|old| old.type_ == kind && old.status == status);
        let last_transition_time =
            before.map_or(to_api_time(self.now), |old| old.last_transition_time.clone());
        self.conditions.push(Condition {
            type_: kind.to_owned(),
            status: status.to_owned(),
            reason: reason.to_string(),
            message,
            observed_generation: Some(self.generation),
            last_transition_time,
        });
    }

    pub fn finish(self) -> Vec<Condition> {
        self.conditions
    }

    /// Returns Accepted, Programmed and Ready. Reconciling and Stalled are present only while true, as kstatus expects.
    pub fn of_policy(mut self, input: &StatusInput, counts: &NodeCounts) -> Vec<Condition> {
        if let Some(&Problem { reason: why, ref message }) = input.rejection.as_ref() {
            let consequence = match input.active_generation {
                Some(PREDECESSOR_GENERATION) => {
                    "the rules of the filter that it replaces stay active".to_owned()
                }
                Some(generation) => format!("generation {generation} stays active"),
                None if claim_refused(why) => {
                    "no node runs this load balancer, because it cannot use its addresses".to_owned()
                }
                None if is_nowhere(input, why) => "no generation is active".to_owned(),
                None => {
                    "the latest generation is not active; nodes keep their current configuration".to_owned()
                }
            };
            let message = if input.active_generation.is_some() {
                format!("{message}; {consequence}")
            } else {
                message.clone()
            };
            self.set(condition_type::ACCEPTED, false, why, message.clone());
            self.set(condition_type::PROGRAMMED, false, why, consequence);
            return self.conclude(input, false, why, message);
        }
        let (accepted_reason, message) = acceptance(input);
        self.set(condition_type::ACCEPTED, true, accepted_reason, message);
        self.of_nodes(input, counts)
    }

    /// Adds the conditions that depend on the nodes, for an accepted object.
    pub(crate) fn of_nodes(mut self, input: &StatusInput, counts: &NodeCounts) -> Vec<Condition> {
        let Readiness { is_ready, reason: why, message } = readiness(input, counts);
        // Programmed ignores backend health, because the tables are in the kernel either way.
        if counts.desired > 0 && counts.programmed == counts.desired {
            self.set(condition_type::PROGRAMMED, true, Reason::Programmed, enforcing(input, counts));
        } else {
            self.set(condition_type::PROGRAMMED, false, why, message.clone());
        }
        self.conclude(input, is_ready, why, message)
    }
}

/// Returns the reason and message of Accepted. It names the rules that the failsafe overrides, so that users learn of them before
/// an incident.
fn acceptance(input: &StatusInput) -> (Reason, String) {
    let shadowed = input.warnings().iter().filter(|warning| warning.reason == Reason::ShadowedByFailsafe);
    let rules: Vec<&str> = shadowed.filter_map(|warning| warning.rule.as_deref()).collect();
    let valid = "the object is valid and compiles".to_owned();
    if rules.is_empty() {
        return (Reason::Accepted, valid);
    }
    let named = short_list(rules, MAX_NAMED_RULES, ", ");
    let message = format!("{valid}; failsafe traffic passes before {named}: see status.warnings");
    (Reason::ShadowedByFailsafe, message)
}

fn claim_refused(why: Reason) -> bool {
    [Reason::Conflict, Reason::AddressNotGranted, Reason::AddressInUse].contains(&why)
}

/// Whether no node has any version of a rejected object without an active generation. An object that exceeds a limit on some
/// nodes may be active on others. A recreated object with a rollout leaves its predecessor on the nodes.
fn is_nowhere(input: &StatusInput, why: Reason) -> bool {
    input.rollout().is_none() && (input.hash.is_none() || why == Reason::UnknownSet)
}

#[cfg(test)]
mod tests;
