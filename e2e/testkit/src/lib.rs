//! Network namespaces, processes, routers and traffic for the tests of every crate, the benchmarks and the demo.
//!
//! This crate depends on no other crate of the workspace. `sluice-e2e` builds fleets and clusters on it.

pub mod bird;
pub mod bridge;
pub mod delay_line;
pub mod disk;
pub mod frame_sender;
pub mod netns;
pub mod ports;
pub mod process;
pub mod xdp;

/// Returns whether the tests that need root should pass without running.
pub fn skips_privileged() -> bool {
    std::env::var_os("SLUICE_SKIP_PRIVILEGED").is_some_and(|value| value == "1")
}
