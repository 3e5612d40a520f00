//! Tests the speaker against BIRD and against mock peers.
#![allow(clippy::unwrap_used, reason = "a helper's panic is the test's failure")]

mod bird;
mod harness;
mod mock;
mod with_bird;
mod with_mocks;
