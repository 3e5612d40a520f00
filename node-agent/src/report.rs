//! Builds the protobuf messages that the agent sends to the operator: apply results, counters, drift and drop samples.

pub mod apply_results;
pub mod counters;
pub mod drift;
mod drop_log;
pub mod drop_samples;
pub mod layer2;
pub mod plan_summary;
