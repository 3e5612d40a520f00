//! Tests Sluice on other kernels and with real NIC drivers.
//!
//! `make test-kernels` runs these tests in qemu guests, whose NICs they take over.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod bond;
mod drivers;
mod examples;
mod guest;
mod marks;
mod nic_diagnosis;
mod offload;
mod open_vswitch;
mod programs;
mod standby;
mod steering;
mod traffic_check;
mod tunnels;
mod without_agent;
