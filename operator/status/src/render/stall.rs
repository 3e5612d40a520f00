//! Decides whether an object that is not Ready is Reconciling or Stalled. GitOps tools wait for the first and fail on the second.

use jiff::{SignedDuration, Timestamp};
use sluice_crds::Condition;
use sluice_crds::condition_type::{RECONCILING, STALLED};
use sluice_problem::Reason;

use crate::api_time::from_api_time;
use crate::input::StatusInput;

/// The time that a fault gets to clear by itself, for example because the rest of a commit arrives.
const MAX_WAIT: SignedDuration = SignedDuration::from_secs(60);
const ADVANCING: [Reason; 2] = [Reason::Pending, Reason::RollingOut];
/// Waiting does not help with these.
const FINAL: [Reason; 8] = [
    Reason::EpochAhead,
    Reason::Invalid,
    Reason::SetCycle,
    Reason::Conflict,
    Reason::Rejected,
    Reason::RolledBack,
    Reason::Paused,
    Reason::Halted,
];

/// The condition that accompanies a false Ready.
pub struct Judgement {
    /// Reconciling or Stalled.
    pub condition_type: &'static str,
    pub reason: Reason,
    /// The start of the wait for a fault to clear, if there is such a wait.
    pub waiting_since: Option<Timestamp>,
}

/// Judges an object whose Ready condition is false with the reason `why`.
pub fn judge(
    input: &StatusInput,
    why: Reason,
    previous: &[Condition],
    generation: i64,
    now: Timestamp,
) -> Judgement {
    let is_blocked =
        why == Reason::RollingOut && input.rollout().is_some_and(|rollout| rollout.summary.is_blocked);
    let why = if is_blocked { Reason::Unreachable } else { why };
    // The condition of an earlier fault in this generation. Its transition time is the start of the wait.
    let earlier_fault = previous.iter().find(|old| {
        [RECONCILING, STALLED].contains(&old.type_.as_str())
            && old.observed_generation == Some(generation)
            && !ADVANCING.contains(&Reason::named(&old.reason))
    });
    let wait_start = earlier_fault.map_or(now, |old| from_api_time(&old.last_transition_time));
    let is_wait_over =
        earlier_fault.is_some_and(|old| old.type_ == STALLED) || now.duration_since(wait_start) >= MAX_WAIT;
    if ADVANCING.contains(&why) {
        Judgement { condition_type: RECONCILING, reason: why, waiting_since: None }
    } else if is_wait_over || FINAL.contains(&why) {
        Judgement { condition_type: STALLED, reason: why, waiting_since: None }
    } else {
        Judgement { condition_type: RECONCILING, reason: why, waiting_since: Some(wait_start) }
    }
}

#[cfg(test)]
mod tests;
