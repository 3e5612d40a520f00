//! The leader's tasks for DDoS protection.
//!
//! ```text
//! agents, switches ─► monitor ─► findings ─► reconciler ─► store (raft), webhooks
//! ```

pub mod counters;
mod intake;
pub mod monitor;
pub mod node_warnings;
pub mod pause;
mod sample_limit;
mod sender_clock;
pub mod surges;
pub mod switches;
pub mod upstream;
pub mod usual_rates;
pub mod webhooks;
