//! Flood detection, from packet samples to the filters that drop a flood. The crate does no I/O, and the caller passes the time.
//!
//! ```text
//! samples ─► monitor ─► detect ─► suspects ─► mine ─► patterns ─► mitigation ─► filters
//! ```

pub mod detect;
pub mod mine;
pub mod mitigation;
pub mod monitor;
