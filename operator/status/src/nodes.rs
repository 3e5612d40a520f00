//! The state that agents have reported.

pub(crate) mod bgp;
pub(crate) mod counters;
mod departed;
pub(crate) mod layer2;
pub(crate) mod layer2_state;
pub(crate) mod node;
mod policy_results;
pub(crate) mod registry;
pub(crate) mod upstream;
