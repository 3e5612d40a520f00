//! Tests for other kernels and real NIC drivers. `make test-kernels` runs them in qemu guests, whose NICs they take over.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod drivers;
mod examples;
mod guest;
mod programs;
