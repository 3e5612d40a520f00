//! Benchmarks the operator with a fleet of thousands of agents.
//!
//! The real operator binary runs in its own process, and only its memory and CPU use are reported. The agents run in this process
//! and use the real agent client, each with its own certificate, TLS connection and stream. A stub that always reports success
//! replaces the kernel. `docs/performance/scaling.md` interprets the results.

mod agent;
mod curve;
mod fleet;
mod handshakes;
mod leader;
mod operator;
mod options;
mod policies;
pub mod report;
mod run;
pub mod samples;
mod writes;

pub use options::Options;
pub use run::measure;
