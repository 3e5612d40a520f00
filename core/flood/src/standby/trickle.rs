//! Follows the node's reactions to the packets that a rule lets through.

use std::collections::VecDeque;

use sluice_plan::protocol::TCP;

use super::node::{Node, NodeSample};
use super::waiting::Wait;
use crate::mine::Reaction;
use crate::tuning::TUNING;

/// They cover the longest wait for an answer.
const KEPT: usize = 128;
/// A rule is judged by this many packets in a row.
const RUN: usize = 32;
const POLL_INTERVAL: i64 = 200;

#[derive(Default)]
pub(super) struct Trickle {
    probes: VecDeque<Probe>,
    polled_at: i64,
}

struct Probe {
    flow: u64,
    at: i64,
    /// The node answers the flood too, as it does forged SYNs.
    needs_more: bool,
    is_syn: bool,
    reaction: Reaction,
}

impl Probe {
    fn is_accepted(&self) -> bool {
        self.reaction == Reaction::Accepted || (self.reaction == Reaction::Answered && !self.needs_more)
    }
}

impl Trickle {
    pub fn add(&mut self, sample: &NodeSample, was_answered: bool, now: i64) {
        let needs_more = was_answered || sample.packet.protocol() == TCP;
        self.probes.extend(sample.flow.map(|flow| Probe {
            flow,
            at: now,
            needs_more,
            is_syn: sample.packet.is_syn(),
            reaction: Reaction::Unknown,
        }));
        self.probes.drain(..self.probes.len().saturating_sub(KEPT));
    }

    pub fn poll(&mut self, node: &dyn Node, now: i64) {
        if now - self.polled_at < POLL_INTERVAL {
            return;
        }
        self.polled_at = now;
        let may_change = |probe: &&mut Probe| {
            !probe.is_accepted() && now - probe.at <= Wait::SlowApplication.milliseconds() + POLL_INTERVAL
        };
        for probe in self.probes.iter_mut().filter(may_change) {
            probe.reaction = match node.reaction(probe.flow, now - probe.at) {
                Reaction::Answered if node.lacks_name(probe.flow, now - probe.at) => Reaction::Rejected,
                // The node has forwarded the client's ACK.
                Reaction::Unknown if probe.is_syn => Reaction::Accepted,
                reaction => reaction,
            };
        }
    }

    pub fn is_empty(&self) -> bool {
        self.probes.is_empty()
    }

    pub fn is_accepted(&self) -> bool {
        let taken: Vec<bool> = self.probes.iter().map(Probe::is_accepted).collect();
        taken.windows(RUN).any(|run| {
            run.iter().filter(|is_taken| **is_taken).count() as f64
                >= TUNING.false_positive_share * RUN as f64
        })
    }

    /// Whether the node has rejected none of many packets. The kernel still sends one error per second to a single source.
    pub fn is_never_rejected(&self) -> bool {
        self.probes.len() == KEPT && self.probes.iter().all(|probe| probe.reaction != Reaction::Rejected)
    }
}
