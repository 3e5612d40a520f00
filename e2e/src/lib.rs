//! Shared support code for the end-to-end tests, the benchmarks and the demo.

pub mod harness;
pub mod oracle;
pub mod packets;
pub mod protection;
pub mod traffic;
