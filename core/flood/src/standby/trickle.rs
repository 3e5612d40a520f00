//! Follows the node's reactions to the packets that a rule lets through.

use std::collections::VecDeque;

use sluice_plan::protocol::TCP;

use super::node::{Node, NodeSample};
use super::waiting::Wait;
use crate::mine::Reaction;

/// They cover the longest wait for an answer.
const KEPT: usize = 128;
/// A rule is wrong if the node takes up the first of these numbers of packets among the second, in a row.
const TAKEN_UP: usize = 24;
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
    /// A SYN-ACK goes to forged sources too, so TCP needs more than an answer.
    is_tcp: bool,
    reaction: Reaction,
}

impl Probe {
    fn is_taken_up(&self) -> bool {
        self.reaction == Reaction::Accepted || (self.reaction == Reaction::Answered && !self.is_tcp)
    }
}

impl Trickle {
    pub fn add(&mut self, sample: &NodeSample, now: i64) {
        let is_tcp = sample.packet.protocol() == TCP;
        self.probes.extend(sample.flow.map(|flow| Probe {
            flow,
            at: now,
            is_tcp,
            reaction: Reaction::Unknown,
        }));
        self.probes.drain(..self.probes.len().saturating_sub(KEPT));
    }

    pub fn poll(&mut self, node: &impl Node, now: i64) {
        if now - self.polled_at < POLL_INTERVAL {
            return;
        }
        self.polled_at = now;
        let may_change = |probe: &&mut Probe| {
            !probe.is_taken_up() && now - probe.at <= Wait::SlowApplication.milliseconds() + POLL_INTERVAL
        };
        for probe in self.probes.iter_mut().filter(may_change) {
            probe.reaction = match node.reaction(probe.flow, now - probe.at) {
                Reaction::Answered if node.lacks_name(probe.flow, now - probe.at) => Reaction::Rejected,
                reaction => reaction,
            };
        }
    }

    pub fn is_empty(&self) -> bool {
        self.probes.is_empty()
    }

    pub fn is_taken_up(&self) -> bool {
        let taken: Vec<bool> = self.probes.iter().map(Probe::is_taken_up).collect();
        taken.windows(RUN).any(|run| run.iter().filter(|is_taken| **is_taken).count() >= TAKEN_UP)
    }

    /// Whether the node has rejected none of many packets. The kernel still sends one error per second to a single source.
    pub fn is_never_rejected(&self) -> bool {
        self.probes.len() == KEPT && self.probes.iter().all(|probe| probe.reaction != Reaction::Rejected)
    }
}
