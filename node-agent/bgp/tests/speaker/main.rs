//! Tests the speaker against BIRD and against mock peers.
#![allow(clippy::unwrap_used, reason = "a helper's panic is the test's failure")]

mod bird;
mod daemon;
mod harness;
mod mock;
mod network;
mod with_bird;
mod with_mocks;
