//! Tests the speaker against BIRD, GoBGP and mock peers.
#![allow(clippy::unwrap_used, reason = "a helper's panic is the test's failure")]

mod bird;
mod blackholes;
mod flowspec;
mod harness;
mod mock;
mod network;
mod rules;
mod with_bird;
mod with_gobgp;
mod with_mocks;
