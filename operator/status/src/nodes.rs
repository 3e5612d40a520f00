//! TODO

pub(crate) mod counters;
mod policy_results;
pub(crate) mod registry;
