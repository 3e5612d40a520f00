//! Detects floods in a stream of packet samples. The crate does no I/O, and the caller passes the time in milliseconds.
//!
//! ```text
//! sample ─► Detector ─┬─ matches a known flood ─► that flood's rate
//!                     ├─► rates of its host and prefix ─► Suspect ─► analyse ─► Finding
//!                     └─► baseline, once no anomaly has followed it
//! ```
//!
//! Memory is bounded by the number of targets, the recent samples and the baseline, whatever the input.

mod baseline;
mod detector;
mod rate;
mod recent;
mod suspect;
mod targets;

pub use detector::{Detector, KnownFlood, Sample, Settings};
pub use rate::Rate;
pub use suspect::{CapturedPacket, Finding, Suspect};
