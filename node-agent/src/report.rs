//! TODO

pub mod apply_results;
pub mod counters;
pub mod drop_samples;
