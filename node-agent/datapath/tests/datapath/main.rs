//! Tests the data plane on a real kernel. Each test has its own network namespace, veth pairs and bpf file
//! system.
//!
//! The tests fail without root. Set `SLUICE_SKIP_PRIVILEGED=1` to skip those that need a namespace.
#![allow(unsafe_code, reason = "the tests make system calls directly")]
#![allow(clippy::unwrap_used, reason = "a helper of a test fails by panicking too")]

mod adopt;
mod attach;
mod balancer;
mod bounds;
mod chain;
mod challenge;
mod counters;
mod deliveries;
mod drops;
mod established;
mod exclusion;
mod flows;
mod foreign;
mod gso;
mod jumbo;
mod kernel;
mod limits;
mod link_resets;
mod marks;
mod modes;
mod nftables;
mod pins;
mod pipeline;
mod plans;
mod proofs;
mod reject;
mod replace;
mod root;
mod sampling;
mod sets;
mod standby;
mod stateful;
mod swap;
mod tamper;
mod tc;
mod traffic;
mod unprivileged;
mod without_ethernet;
mod world;
