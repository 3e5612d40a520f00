//! The state machine of a staged rollout. The caller passes in the time and the node observations, so the result is
//! deterministic. The only state is [`Progress`], which the leader commits.
//!
//! # Expected flow
//!
//! Call [`RolloutContext::begin`] for a new version. Call [`RolloutContext::step`] whenever a node reports or a hold may have
//! ended. A step that starts a wave invalidates the observations of that wave's nodes, so the next step needs new observations.

use crate::monotonic::Monotonic;

mod command;
mod failure;
mod gates;
mod progress;
mod summary;
mod waves;

pub(crate) use command::record as record_commands;
pub use command::{ANNOTATION, RolloutCommand, STOP_ANNOTATION, TargetedCommand};
pub use failure::{Failure, Gate};
pub use progress::{Baseline, Phase, Progress, RolloutContext};
pub use summary::RolloutSummary;
pub use waves::WaveCutoff;

/// The observed state of a node that the previous or the new version selects.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeObservation<'a> {
    pub name: &'a str,
    /// Whether the rollout's canary selector matches the node.
    pub canary: bool,
    /// The state of the node's assigned version: the new one if a wave has reached the node, otherwise the previous one.
    pub state: NodePhase,
    /// `None` if the agent has not reported counters recently.
    pub packets: Option<PacketRates>,
    /// The time to process a plain packet with the node's current plan. `None` if the agent has not measured it.
    pub ns_per_packet: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodePhase {
    /// The agent has read the version back from the kernel.
    Programmed,
    Pending,
    Rejected(String),
    /// The node rejected a plan that also has a new version of another policy, which may be the cause.
    RejectedWithOthers(String),
    /// Holds the time of the agent's last message in Unix milliseconds, or `None` if this process has never received one.
    Unreachable(Option<Monotonic>),
}

/// A node's rates in packets per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct PacketRates {
    /// Packets that any policy evaluated.
    pub met: f64,
    /// Packets that this policy dropped.
    pub dropped: f64,
    /// Packets to VIPs.
    pub balanced: f64,
    /// Packets to VIPs that reached no backend.
    pub failed: f64,
}
