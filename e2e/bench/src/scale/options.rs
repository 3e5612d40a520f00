//! The parameters of the scale benchmark.

use std::time::Duration;

pub struct Options {
    /// Sizes of the fleets.
    pub agents: Vec<usize>,
    pub classes: usize,
    /// The number of policies for the last fleet.
    pub policies: usize,
    pub set_prefixes: usize,
    pub edits: usize,
    /// The duration of the steady-state measurement.
    pub steady: Duration,
    /// The number of agents for the failover measurement with three replicas. 0 skips it.
    pub replicated: usize,
}
