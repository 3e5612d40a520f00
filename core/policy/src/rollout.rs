//! The settings of a staged rollout.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::selection::NodeSelector;

/// The waves and gates of a rollout. A final wave updates all nodes that remain after the last step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollout {
    /// Selects the nodes of the first wave.
    pub canary: Option<NodeSelector>,
    pub steps: Vec<Step>,
    pub gates: Gates,
    /// How many of the selected nodes may be unreachable.
    pub max_unreachable: Share,
    /// Whether a failed gate restores the previous version. Otherwise the rollout halts.
    pub auto_rollback: bool,
    /// An agent rolls back by itself unless it has contact with the operator within this time after it applies the version.
    #[serde(default)]
    pub confirm_timeout: Option<Duration>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The cumulative share of nodes that have the version after this step.
    pub nodes: Share,
    /// How long to wait after all nodes of the step have the version.
    pub hold: Duration,
}

/// A share of the nodes that a policy selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Share {
    Percent(u8),
    Count(u32),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gates {
    /// How many nodes may reject the version.
    pub max_rejects: u32,
    /// The allowed increase in the share of dropped packets, compared with nodes on the previous version, in parts per million.
    pub max_drop_ratio: Option<u32>,
    /// The allowed increase in the share of VIP packets that reach no backend, in parts per million.
    #[serde(default)]
    pub max_balancer_error_ratio: Option<u32>,
    /// The limit on the time to process a plain packet, on any updated node.
    #[serde(default)]
    pub max_ns_per_packet: Option<u32>,
}

impl Share {
    /// Converts the share to a node count, rounding up.
    pub fn at_least(self, nodes: usize) -> usize {
        match self {
            Share::Percent(percent) => (nodes * usize::from(percent)).div_ceil(100),
            Share::Count(count) => nodes.min(count as usize),
        }
    }

    /// Converts the share to a node count, rounding down.
    pub fn at_most(self, nodes: usize) -> usize {
        match self {
            Share::Percent(percent) => nodes * usize::from(percent) / 100,
            Share::Count(count) => nodes.min(count as usize),
        }
    }
}
