//! Runs the detector in simulated time against generated clients and floods.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

pub mod defences;
mod floods;
mod flow_spec;
mod reactions;
mod senders;
mod sources;
pub mod world;
