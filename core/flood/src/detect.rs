//! Detects floods in a stream of packet samples. The module does no I/O, and the caller passes the time in milliseconds.
//!
//! ```text
//! sample ─► Detector ─┬─ matches a known flood ─► that flood's rate, and whether its rules are wrong
//!                     ├─ the node wants it ─► baseline
//!                     ├─► rates of its host and prefix ─► Suspect ─► analyse ─► Finding
//!                     └─► baseline, once no anomaly has followed it
//! ```
//!
//! [`Capacity`] bounds the memory, whatever the input.

mod backends;
mod baseline;
mod capacity;
mod captured;
mod detector;
mod flow_spec;
mod known;
mod peak;
mod rate;
mod recent;
mod regulars;
mod sample;
mod senders;
mod settings;
mod sources;
mod spread;
mod summary;
mod suspect;
mod tally;
mod targets;
mod vector;

pub use crate::mine::Reaction;
pub use capacity::Capacity;
pub use captured::CapturedPacket;
pub(crate) use captured::{MAX_EVIDENCE, hex_packets};
pub use detector::Detector;
pub use flow_spec::FlowSpecVerdict;
pub use known::{FloodReport, KnownFlood, Mistake, RuleKind};
pub(crate) use peak::Peak;
pub use rate::Rate;
pub(crate) use rate::{Interval, Meter};
pub(crate) use regulars::Regulars;
pub use sample::{Discard, Fate, Sample, Sender, Witness, reaction_after};
pub use settings::Settings;
pub use sources::{Group, Sources};
pub use suspect::{Finding, Suspect};
pub use tally::{Dropper, PacketGroup, Tally};
pub use targets::UsualRates;
pub use vector::{FloodKind, Vector};
