//! Tests `kubectl sluice` as its users run it.
//!
//! Needs root.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod block;
mod captures;
mod common_faults;
mod doc_examples;
mod drops;
mod examples;
mod explain;
pub mod fleet;
mod lint;
mod live_capture;
mod live_view;
pub mod metrics;
mod nodes;
mod patterns;
mod promtool;
mod rollout;
mod run;
mod simulate;
mod standalone;
mod streaming;
mod test_command;
mod why;
mod wireshark;
