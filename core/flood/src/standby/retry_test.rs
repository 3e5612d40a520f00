//! Steers the trickle of the retry test, which only clients that never retry need.
//!
//! A server that keeps sending to a trickled source holds a slot for it. The trickle would keep such a server full, so it stops.

use super::node::{Node, NodeSample};
use super::waiting::Wait;
use crate::mine::Reaction;
use crate::tuning::TUNING;

#[derive(Default)]
pub(super) struct RetryTest {
    /// The flow and the time of each trickled packet whose outcome is open, and whether it came during the flood.
    pending: Vec<(u64, i64, bool)>,
    /// One bit for each of the last outcomes, set if the node answered once.
    answered: u8,
    closed_until: i64,
    pub is_closed: bool,
}

impl RetryTest {
    pub fn add(&mut self, sample: &NodeSample, is_flooded: bool, now: i64) {
        self.pending.extend(sample.flow.map(|flow| (flow, now, is_flooded)));
    }

    pub fn poll(&mut self, node: &impl Node, now: i64) {
        let mut may_hold_slot = false;
        self.pending.retain(|&(flow, at, is_flooded)| {
            match node.reaction(flow, now - at) {
                Reaction::Accepted => (self.answered, self.closed_until) = (0, now + TUNING.slot_ms),
                reaction if now - at < Wait::SlowApplication.milliseconds() => {
                    may_hold_slot |= reaction.is_reply();
                    return true;
                }
                reaction => self.answered = self.answered << 1 | u8::from(is_flooded && reaction.is_reply()),
            }
            false
        });
        self.is_closed = now < self.closed_until || (may_hold_slot && self.answered == 0);
    }

    pub fn is_taken_up(&self) -> bool {
        f64::from(self.answered.count_ones()) >= TUNING.taken_up * f64::from(u8::BITS)
    }
}
