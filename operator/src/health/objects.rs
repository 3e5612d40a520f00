//! Finds the problems of one object in its Ready condition and its warnings.

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_crds::{BackendHealth, Condition, condition_type};
use sluice_index::ObjectKey;
use sluice_problem::{Problem, Reason};
use sluice_status::{BalancerInfo, Detail, NodeCounts, StatusInput, object_conditions};

use super::problem::{Health, State, Subject};

/// `down` has the addresses of the unreachable nodes.
pub fn add(
    health: &mut Health,
    key: &ObjectKey,
    input: &StatusInput,
    counts: &NodeCounts,
    down: &BTreeSet<IpAddr>,
) {
    if input.is_record_only() {
        return;
    }
    let subject = Subject::Object(key.clone());
    if let Some(ready) = ready(input, counts) {
        let is_ready = health.record(&subject, &ready);
        if !is_ready && let Some((state, cause)) = cause(ready, input, counts) {
            health.add(&subject, state, cause.reason, &cause.message);
        }
    }
    warnings(input, counts, |why, message| health.add(&subject, State::Warning, why, message));
    if let Some((state, message)) = input.balancer().and_then(|info| unhealthy_backends(info, down)) {
        health.add(&subject, state, Reason::ChecksFailing, &message);
    }
}

/// Counts the unhealthy backends and names one of them, preferably one whose node is up.
///
/// The problem is secondary if each unhealthy backend is a node that is down.
fn unhealthy_backends(info: &BalancerInfo, down: &BTreeSet<IpAddr>) -> Option<(State, String)> {
    let unhealthy = info.backends.iter().filter(|backend| backend.health == BackendHealth::Unhealthy);
    let named = unhealthy.clone().min_by_key(|backend| down.contains(&backend.address))?;
    let state = if down.contains(&named.address) { State::Secondary } else { State::Warning };
    let count = unhealthy.count();
    let all = info.backends.len();
    Some((state, format!("{count} of {all} backends are unhealthy; {}: {}", named.address, named.message)))
}

fn ready(input: &StatusInput, counts: &NodeCounts) -> Option<Condition> {
    let conditions = object_conditions(input, counts, jiff::Timestamp::UNIX_EPOCH);
    conditions.into_iter().find(|condition| condition.type_ == condition_type::READY)
}

/// Explains a false Ready condition. Returns `None` for a rollout that holds as planned.
fn cause(condition: Condition, input: &StatusInput, counts: &NodeCounts) -> Option<(State, Problem)> {
    let problem = Problem::new(Reason::named(&condition.reason), condition.message);
    let state = match problem.reason {
        Reason::MassDeletion => State::Secondary,
        _ if input.rejection.is_some() => State::Invalid,
        Reason::SessionDown | Reason::Blackholed => State::Failed,
        _ if counts.rejected > 0 => return Some(rejection(problem, counts)),
        Reason::Unreachable if counts.unreachable > 0 && counts.unreachable < counts.desired => {
            // A node that is down must not hide a fault on the other nodes.
            let others =
                NodeCounts { desired: counts.desired - counts.unreachable, unreachable: 0, ..counts.clone() };
            match ready(input, &others).filter(|ready| ready.status != "True") {
                Some(hidden) => return cause(hidden, input, &others),
                None => State::Secondary,
            }
        }
        // No node is left to serve the VIP.
        Reason::Unreachable if input.balancer().is_some() => State::Failed,
        Reason::Unreachable => State::Secondary,
        Reason::RollingOut if input.rollout().is_some_and(|rollout| rollout.summary.until.is_some()) => {
            return None;
        }
        Reason::Pending | Reason::RollingOut | Reason::Paused | Reason::Halted | Reason::RolledBack => {
            State::Pending
        }
        _ => State::Failed,
    };
    Some((state, problem))
}

/// Replaces the problem's reason with that of the first node that has rejected the object.
fn rejection(problem: Problem, counts: &NodeCounts) -> (State, Problem) {
    let mut reasons = counts.failing.iter().map(|failing| failing.problem.reason);
    let is_unserved = |why: Reason| why == Reason::EpochAhead || why == Reason::AgentOutdated;

    match reasons.clone().find(|why| !why.is_node_fault()) {
        Some(reason) => (State::Rejected, Problem { reason, ..problem }),
        None if reasons.any(is_unserved) => (State::Secondary, problem),
        None => (State::Rejected, problem),
    }
}

/// Calls `warn` with the reason and the message of each warning.
fn warnings(input: &StatusInput, counts: &NodeCounts, mut warn: impl FnMut(Reason, &str)) {
    for (reason, note) in counts.notes.iter() {
        warn(*reason, &note.to_string());
    }
    for warning in input.warnings() {
        let rule = warning.rule.as_ref().map_or_default(|rule| format!("{rule} "));
        warn(warning.reason, &format!("{rule}{}", warning.message));
    }
    match &input.detail {
        Detail::Set(set) => {
            if input.rejection.is_none()
                && let Some(error) = set.error()
            {
                warn(Reason::LastGood, &format!("using the last valid version of {error}"));
            }
            for message in &set.warnings {
                warn(Reason::ListPartlyRead, message);
            }
        }
        Detail::Protection(info) => {
            if let Some(warning) = info.warning() {
                warn(Reason::Paused, &warning.message);
            }
        }
        Detail::AddressPool(info) => {
            if let Some(message) = &info.unannounced {
                warn(Reason::NotAnnounced, message);
            }
        }
        Detail::Balancer(_) | Detail::Filter(_) | Detail::Mitigation(_) | Detail::BgpPeer(_) => {}
    }
}
