//! The fields of the stored index that only the operator of the previous release reads, after a rollback.
//!
//! The next release deletes this file.

use serde::{Serialize, Serializer};

/// The plan schema and the sections of an agent. That operator would reduce the plans of a node without them.
const PLAN_SCHEMA: u32 = 4;
const PLAN_SECTIONS: &[&str] = &[
    "failsafe-exceptions/1",
    "sampling/1",
    "balancing/1",
    "patterns/1",
    "steering/1",
    "defences/1",
    "services/1",
    "bgp/1",
    "advertising/1",
    "bgp-options/1",
    "standby/1",
    "standby-guard/1",
    "bans/1",
    "fallback/1",
    "standby-limits/1",
    "strays/1",
    "incoming-flows/1",
];

#[derive(Serialize)]
pub struct Index<'a, T> {
    #[serde(flatten)]
    state: &'a T,
    /// The number of held deletions. That operator would carry them out without it.
    mass_deletion: Option<usize>,
}

impl<'a, T> Index<'a, T> {
    pub fn new(state: &'a T, mass_deletion: Option<usize>) -> Index<'a, T> {
        Index { state, mass_deletion }
    }
}

#[derive(Serialize)]
struct Capabilities<'a, T> {
    #[serde(flatten)]
    limits: &'a T,
    schema: u32,
    sections: &'static [&'static str],
}

pub fn write_capabilities<S: Serializer>(limits: &impl Serialize, serializer: S) -> Result<S::Ok, S::Error> {
    Capabilities { limits, schema: PLAN_SCHEMA, sections: PLAN_SECTIONS }.serialize(serializer)
}
