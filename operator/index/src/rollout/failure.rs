//! The reason why a rollout halted or rolled back.

use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Gate {
    Rejects,
    Heartbeats,
    DropRatio,
    BalancerErrorRatio,
    NsPerPacket,
}

/// A failed gate and a description of the observation that failed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub gate: Gate,
    pub found: String,
}

impl fmt::Display for Gate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Gate::Rejects => "maxRejects",
            Gate::Heartbeats => "maxUnreachable",
            Gate::DropRatio => "maxDropRatio",
            Gate::BalancerErrorRatio => "maxBalancerErrorRatio",
            Gate::NsPerPacket => "maxNsPerPacket",
        })
    }
}
