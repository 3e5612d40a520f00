//! The pipeline: parse, failsafe, filters, balancer.

use std::time::Duration;

use sluice_policy::Hook;

use crate::context::NodeContext;
use crate::failsafe::Claim;
use crate::filters::Subject;
use crate::limits::{Arrival, Limits};
use crate::outcome::{FailsafeReason, Outcome, Verdict};
use crate::packet::Packet;
use crate::trace::{Considered, Watch};
use crate::{balancer, failsafe, filters};

/// Evaluates a frame (Ethernet header first, no FCS) that arrives on the interface. Assumes that it is within
/// all rate limits.
pub fn evaluate<'w>(context: &'w NodeContext, interface: &str, frame: &[u8]) -> Outcome<'w> {
    run_pipeline(context, interface, frame, Arrival::new(frame, None), &mut Watch::Off)
}

/// Like [`evaluate`], but charges the frame to `limits` at `time`. The clock may have any origin.
pub fn evaluate_at<'w>(
    context: &'w NodeContext,
    interface: &str,
    frame: &[u8],
    time: Duration,
    limits: &mut Limits,
) -> Outcome<'w> {
    run_pipeline(context, interface, frame, Arrival::new(frame, Some((limits, time))), &mut Watch::Off)
}

/// Like [`evaluate`], but also returns the rules that were evaluated, in order.
pub fn explain<'w>(
    context: &'w NodeContext,
    interface: &str,
    frame: &[u8],
) -> (Outcome<'w>, Vec<Considered<'w>>) {
    let mut watch = Watch::Keep(Vec::new());
    let outcome = run_pipeline(context, interface, frame, Arrival::new(frame, None), &mut watch);
    let Watch::Keep(considered) = watch else { return (outcome, Vec::new()) };
    (outcome, considered)
}

fn run_pipeline<'w>(
    context: &'w NodeContext,
    interface: &str,
    frame: &[u8],
    mut arrival: Arrival<'_>,
    watch: &mut Watch<'w>,
) -> Outcome<'w> {
    let packet = Packet::parse_at(context.hook, frame).on_queue(context.queue);
    let mut outcome = Outcome::default_pass(packet.malformed);
    if packet.evasive {
        outcome.verdict = Verdict::Drop;
        return outcome;
    }
    let yielding = match failsafe::claim(context, &packet) {
        Some(Claim::Absolute(reason)) => {
            outcome.pass_by_failsafe(reason);
            return outcome;
        }
        Some(Claim::Yielding(yielding)) => Some(yielding),
        None => None,
    };
    filters::run(
        context,
        interface,
        &Subject { packet: &packet, yielding },
        &mut arrival,
        &mut outcome,
        watch,
    );
    if outcome.verdict != Verdict::Pass {
        return outcome;
    }
    if yielding.is_some() {
        outcome.pass_by_failsafe(FailsafeReason::Port);
    } else if context.hook == Hook::Xdp {
        balancer::run(context, interface, &packet, &mut arrival, &mut outcome);
    }
    outcome
}
