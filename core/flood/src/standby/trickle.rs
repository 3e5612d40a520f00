//! Follows the node's reactions to the packets that a rule lets through.

use std::collections::VecDeque;

use sluice_plan::protocol::TCP;

use super::node::{Node, NodeSample};
use super::waiting::Wait;
use crate::mine::Reaction;
use crate::tuning::TUNING;

/// This many probes cover the longest wait for an answer.
const KEPT_PROBES: usize = 128;
/// A rule is judged by this many packets in a row.
const RUN_LENGTH: usize = 32;
const POLL_INTERVAL_MS: i64 = 200;

#[derive(Default)]
pub(super) struct Trickle {
    probes: VecDeque<Probe>,
    polled_at: i64,
}

struct Probe {
    flow: u64,
    arrived: i64,
    /// One answer proves nothing, because the node answers the flood too, as it does forged SYNs.
    needs_conversation: bool,
    is_syn: bool,
    reaction: Reaction,
}

impl Probe {
    fn is_accepted(&self) -> bool {
        self.reaction == Reaction::Accepted
            || (self.reaction == Reaction::Answered && !self.needs_conversation)
    }
}

impl Trickle {
    /// Starts to follow the sample's flow. `was_answered` says that the node answered the flood before it had a rule.
    pub fn add(&mut self, sample: &NodeSample, was_answered: bool, now: i64) {
        let Some(flow) = sample.flow else { return };
        self.probes.push_back(Probe {
            flow,
            arrived: now,
            needs_conversation: was_answered || sample.packet.protocol() == TCP,
            is_syn: sample.packet.is_syn(),
            reaction: Reaction::Unknown,
        });
        self.probes.drain(..self.probes.len().saturating_sub(KEPT_PROBES));
    }

    /// Updates the reactions that can still change.
    pub fn poll(&mut self, node: &dyn Node, now: i64) {
        if now - self.polled_at < POLL_INTERVAL_MS {
            return;
        }
        self.polled_at = now;
        let may_change = |probe: &&mut Probe| {
            !probe.is_accepted()
                && now - probe.arrived <= Wait::SlowApplication.milliseconds() + POLL_INTERVAL_MS
        };
        for probe in self.probes.iter_mut().filter(may_change) {
            probe.reaction = match node.reaction(probe.flow, now - probe.arrived) {
                Reaction::Answered if node.lacks_name(probe.flow, now - probe.arrived) => Reaction::Rejected,
                // The node has forwarded the client's ACK.
                Reaction::Unknown if probe.is_syn => Reaction::Accepted,
                reaction => reaction,
            };
        }
    }

    pub fn is_empty(&self) -> bool {
        self.probes.is_empty()
    }

    /// Whether the node has accepted most packets in any run of [`RUN_LENGTH`].
    pub fn is_accepted(&self) -> bool {
        let outcomes: Vec<bool> = self.probes.iter().map(Probe::is_accepted).collect();
        outcomes.windows(RUN_LENGTH).any(|run| {
            let accepted = run.iter().filter(|is_accepted| **is_accepted).count();
            accepted as f64 >= TUNING.false_positive_share * RUN_LENGTH as f64
        })
    }

    /// Whether the node has rejected none of many packets. The kernel still sends one error per second to a single source.
    pub fn is_never_rejected(&self) -> bool {
        self.probes.len() == KEPT_PROBES
            && self.probes.iter().all(|probe| probe.reaction != Reaction::Rejected)
    }
}
