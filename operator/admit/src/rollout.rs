//! Validates the settings of a staged rollout.

use std::time::Duration;

use sluice_crds::{
    Duration as ApiDuration, Hold, MAX_STEPS, NodeShare, Ratio, Rollout as ApiRollout, RolloutGates,
    RolloutStep,
};
use sluice_policy::{Gates, Rollout, Share, Step};

use crate::digits::has_sign_or_leading_zero;
use crate::duration::duration;
use crate::error::Validator;
use crate::selection;

const MAX_HOLD: Duration = Duration::from_hours(7 * 24);
const MIN_CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_REJECTS: u32 = 100_000;
const MAX_NS_PER_PACKET: u32 = 100_000;
const MAX_NODE_COUNT: u32 = 99_999;

pub(crate) fn admit(rollout: &ApiRollout, path: &str, validator: &mut Validator) -> Rollout {
    let ApiRollout { canary, steps, gates, max_unreachable, auto_rollback, confirm_timeout } = rollout;
    validator.at_most(steps.len(), MAX_STEPS, &format!("{path}.steps"));
    let step_path = |index: usize| format!("{path}.steps[{index}]");
    let steps: Vec<Step> = steps
        .iter()
        .enumerate()
        .map(|(index, api_step)| step(api_step, &step_path(index), validator))
        .collect();
    for (index, [step, next]) in steps.array_windows().enumerate() {
        let message =
            "each step needs more nodes than the previous one, because nodes is cumulative: increase it";
        validator.require(grows(step.nodes, next.nodes), &step_path(index + 1), message);
    }
    let max_unreachable =
        max_unreachable.clone().unwrap_or_else(|| ApiRollout::DEFAULT_MAX_UNREACHABLE.into());
    Rollout {
        canary: canary
            .as_ref()
            .map(|canary| selection::nodes(Some(canary), &format!("{path}.canary"), validator)),
        steps,
        gates: admit_gates(gates, &format!("{path}.gates"), validator),
        max_unreachable: share(&max_unreachable, &format!("{path}.maxUnreachable"), validator),
        auto_rollback: auto_rollback.unwrap_or(true),
        confirm_timeout: confirm_timeout
            .as_ref()
            .and_then(|timeout| admit_confirm(timeout, &format!("{path}.confirmTimeout"), validator)),
    }
}

fn admit_confirm(api_duration: &ApiDuration, path: &str, validator: &mut Validator) -> Option<Duration> {
    let timeout = duration(api_duration, path, validator)?;
    let message = "confirmTimeout is too short to span several heartbeats: write 10s or more";
    validator.require(timeout >= MIN_CONFIRM_TIMEOUT, path, message);
    Some(timeout)
}

/// Whether `after` may be more nodes than `before`. A count and a percentage cannot be compared before the nodes are known.
fn grows(before: Share, after: Share) -> bool {
    match (before, after) {
        (Share::Percent(before), Share::Percent(after)) => before < after,
        (Share::Count(before), Share::Count(after)) => before < after,
        _ => true,
    }
}

fn step(step: &RolloutStep, path: &str, validator: &mut Validator) -> Step {
    let RolloutStep { nodes, hold } = step;
    let nodes = share(nodes, &format!("{path}.nodes"), validator);
    let message = "a step without nodes does nothing: write 1 or more, or remove the step";
    validator.require(!matches!(nodes, Share::Percent(0) | Share::Count(0)), path, message);
    let hold = hold.as_ref().map(|hold| admit_hold(hold, &format!("{path}.hold"), validator));
    Step { nodes, hold: hold.unwrap_or_default() }
}

fn admit_gates(gates: &RolloutGates, path: &str, validator: &mut Validator) -> Gates {
    let RolloutGates { max_rejects, max_drop_ratio, max_balancer_error_ratio, max_ns_per_packet } = gates;
    let max_rejects = max_rejects.unwrap_or_default();
    let message = format!("{max_rejects} is out of range: write a number from 0 to {MAX_REJECTS}");
    validator.require(max_rejects <= MAX_REJECTS, &format!("{path}.maxRejects"), &message);
    let mut admitted = |text: &Option<Ratio>, name: &str| {
        text.as_ref().map(|text| ratio(text, &format!("{path}.{name}"), validator))
    };
    let max_drop_ratio = admitted(max_drop_ratio, "maxDropRatio");
    let max_balancer_error_ratio = admitted(max_balancer_error_ratio, "maxBalancerErrorRatio");
    if let Some(ns) = max_ns_per_packet {
        let message = format!("{ns} is out of range: write a number from 1 to {MAX_NS_PER_PACKET}");
        validator.require((1..=MAX_NS_PER_PACKET).contains(ns), &format!("{path}.maxNsPerPacket"), &message);
    }
    let max_ns_per_packet = *max_ns_per_packet;
    Gates { max_rejects, max_drop_ratio, max_balancer_error_ratio, max_ns_per_packet }
}

fn share(share: &NodeShare, path: &str, validator: &mut Validator) -> Share {
    let text = share.as_str();
    let number = |digits: &str, max: u32| {
        let is_plain = !has_sign_or_leading_zero(digits);
        digits.parse::<u32>().ok().filter(|number| is_plain && *number <= max)
    };
    let parsed = match text.strip_suffix('%') {
        Some(digits) => {
            number(digits, 100).and_then(|percent| u8::try_from(percent).ok()).map(Share::Percent)
        }
        None => number(text, MAX_NODE_COUNT).map(Share::Count),
    };
    parsed.unwrap_or_else(|| {
        let message =
            format!("\"{text}\" is not a node count: write a number such as 3 or a percentage such as 10%");
        validator.reject(path, message);
        Share::Percent(100)
    })
}

/// Returns parts per million.
fn ratio(ratio: &Ratio, path: &str, validator: &mut Validator) -> u32 {
    let text = ratio.as_str();
    match parse_millionths(text) {
        Some(millionths @ ..=1_000_000) => millionths,
        _ => {
            validator
                .reject(path, format!("\"{text}\" is not a ratio: write a number from 0 to 1, such as 0.05"));
            0
        }
    }
}

/// Parses a number such as `0.05` or `1` into millionths. It has the whole part 0 or 1, and up to six decimals.
fn parse_millionths(text: &str) -> Option<u32> {
    let (whole, decimals) = text.split_once('.').unwrap_or((text, "0"));
    let whole = match whole {
        "0" => 0,
        "1" => 1_000_000,
        _ => return None,
    };
    if !(1..=6).contains(&decimals.len()) || decimals.starts_with('+') {
        return None;
    }
    let fraction: u32 = format!("{decimals:0<6}").parse().ok()?;
    Some(whole + fraction)
}

fn admit_hold(hold: &Hold, path: &str, validator: &mut Validator) -> Duration {
    let Some(length) = hold.to_std() else {
        let message = format!("\"{hold}\" is not a duration: write \"30s\", \"10m\" or \"24h\"");
        validator.reject(path, message);
        return Duration::ZERO;
    };
    let message = format!("\"{hold}\" is out of range: write a time up to 168h");
    validator.require(length <= MAX_HOLD, path, &message);
    length
}
