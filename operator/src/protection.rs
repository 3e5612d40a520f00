//! The leader's tasks for DDoS protection.
//!
//! ```text
//! agents, switches ─► monitor ─► findings ─► reconciler ─► store (raft), webhooks
//! ```

pub mod counters;
pub mod monitor;
mod sample_limit;
pub mod store;
pub mod switches;
pub mod webhooks;
