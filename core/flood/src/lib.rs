//! Flood detection, from packet samples to the filters that drop a flood. The crate does no I/O, and the caller passes the time.
//!
//! ```text
//! samples ─► monitor ─► detect ─► suspects ─► mine ─► patterns ─► mitigation ─► filters
//! samples ─► standby ─► armed rules ─► reports ─► mitigation
//! ```
//!
//! The leader runs the first path, and each agent the start of the second.

pub mod detect;
pub mod mine;
pub mod mitigation;
pub mod monitor;
pub mod shares;
pub mod standby;
pub mod tuning;
