//! Which nodes have a new version of a policy, and what takes it on or back. Pure: times and what nodes say are passed in,
//! so every replica decides the same, and what was met is the [`Progress`] that they agree on.
//!
//! # Expected flow
//! [`RolloutContext::begin`] when a version is to go out, [`RolloutContext::step`] whenever something was heard or a hold may be over. A
//! step that draws nodes in is the last word on what they said before: the next one needs new words.

mod command;
mod gates;
mod progress;
mod summary;
mod waves;

pub use command::{ANNOTATION, RolloutCommand, TargetedCommand};
pub use gates::{Failure, Gate};
pub use progress::{Baseline, Phase, Progress, RolloutContext};
pub use summary::RolloutSummary;
pub use waves::WaveCutoff;

/// What is known of a node that the version before or the new one selects.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeObservation<'a> {
    pub name: &'a str,
    /// By the rollout's canary selector.
    pub canary: bool,
    /// About what it is to have now: the new version where that reaches it, the one before elsewhere.
    pub state: NodePhase,
    /// None where its agent said nothing of them lately.
    pub packets: Option<PacketRates>,
    /// What a plain packet takes there with what it has now; none where its agent did not measure it.
    pub ns_per_packet: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodePhase {
    /// Read back from its kernel.
    Programmed,
    Pending,
    Rejected(String),
    /// The same, and another version that is as new there may be why.
    RejectedWithOthers(String),
    /// When its agent was heard last, in Unix milliseconds; none if that was before this process knew it.
    Unreachable(Option<i64>),
}

/// Packets a second of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct PacketRates {
    /// That met any policy.
    pub met: f64,
    /// That this one dropped.
    pub dropped: f64,
    /// To virtual addresses.
    pub balanced: f64,
    /// Those of them that reached no backend.
    pub failed: f64,
}
