//! Builds the protobuf messages that the agent sends to the operator: apply results, counters and drop samples.

pub mod apply_results;
pub mod counters;
pub mod drop_samples;
