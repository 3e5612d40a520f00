//! Drops the first datagram of each new flow at a port that answers its clients, and admits its retry.
//!
//! Only clients that never retry need the trickle. A server that keeps sending to a trickled source holds a slot for it. The trickle
//! would keep such a server full, so it stops.

use crate::mine::{DNS_PORT, Reaction};
use crate::standby::armed::{Armed, Ending, Tested};
use crate::standby::case::Case;
use crate::standby::node::NodeSample;
use crate::standby::rule::{Rule, Traffic};
use crate::standby::waiting::Wait;
use crate::tuning::TUNING;

/// The trickle stops for this long once a server holds a slot. Game servers free an unused slot sooner.
const SESSION_TIMEOUT_MS: i64 = 60_000;

/// Each answer offsets several ignored datagrams, so that an overloaded server gets no rule.
pub fn weight(reaction: Reaction) -> f64 {
    if reaction.is_reply() { 1.0 - 1.0 / TUNING.overload_answer_share } else { 1.0 }
}

pub fn propose(case: &Case) -> Option<Armed> {
    let Case { proposal, excess, known, node, now, .. } = case;
    // A server whose queue grows answers ever later.
    let is_answered = |(sample, arrived): &&(NodeSample, i64)| {
        sample.flow.is_some_and(|flow| node.reaction(flow, now - arrived).is_reply())
    };
    let answered = excess.samples.iter().filter(is_answered).count() as f64;
    let queries = Rule { traffic: Traffic::Queries, ..proposal.rule };
    let is_truncated = proposal.rule.traffic.port() == Some(DNS_PORT)
        && case.armed.iter().any(|armed| armed.rule == queries);
    (answered < TUNING.overload_answer_share * proposal.samples.len() as f64
        && case.is_server_running()
        && !is_truncated)
        .then_some(())?;
    let mut trickle = Answers::default();
    let mut armed = case.rule().ended_by(move |armed, tested| trickle.tick(armed, tested));
    armed.passed_lengths = known.requests.rare_lengths(proposal).unwrap_or_default();
    Some(armed)
}

/// The node's answers to the trickle.
#[derive(Default)]
struct Answers {
    /// The flow and the time of each trickled packet whose outcome is open, and whether it came during the flood.
    pending: Vec<(u64, i64, bool)>,
    /// One bit for each of the last outcomes, set if the node answered once.
    answered: u8,
    closed_until: i64,
}

impl Answers {
    fn tick(&mut self, armed: &mut Armed, tested: &Tested) -> Option<Ending> {
        let (&Tested { node, now, is_flooded, .. }, mut may_hold_slot) = (tested, false);
        self.pending
            .extend(tested.trickled.iter().filter_map(|sample| Some((sample.flow?, now, is_flooded))));
        self.pending.retain(|&(flow, at, is_flooded)| {
            match node.reaction(flow, now - at) {
                Reaction::Accepted => (self.answered, self.closed_until) = (0, now + SESSION_TIMEOUT_MS),
                reaction if now - at < Wait::SlowApplication.milliseconds() => {
                    may_hold_slot |= reaction.is_reply();
                    return true;
                }
                reaction => self.answered = self.answered << 1 | u8::from(is_flooded && reaction.is_reply()),
            }
            false
        });
        armed.has_trickle = now >= self.closed_until && !(may_hold_slot && self.answered == 0);
        let is_answered =
            f64::from(self.answered.count_ones()) >= TUNING.false_positive_share * f64::from(u8::BITS);
        // The node accepts the flow of a dropped packet only if its sender retries.
        let ending = armed.follow(&tested.dropped[..tested.dropped.len().min(3)], tested);
        ending.or(is_answered.then_some(Ending::Lifted))
    }
}
