//! Address sets of up to [`MAX_PREFIXES`] IPv4 and IPv6 prefixes, and the shards that transfer them.
//!
//! A set is always *collapsed*: its prefixes are sorted, disjoint and as few as possible. The same addresses
//! therefore give the same value. A set is split into content-addressed [`Shard`]s, so changing a prefix
//! transfers only one shard.
//!
//! IPv4-mapped IPv6 prefixes count as IPv6, and never match an IPv4 packet.

mod apply_delta;
mod error;
pub mod history;
mod net;
mod reshard;
mod set;
mod shards;
mod timetable;

pub use error::CorruptShard;
pub use set::AddressSet;
pub use shards::{Manifest, Shard};
pub use timetable::Timetable;

/// Maximum number of prefixes in a set, after collapsing.
pub const MAX_PREFIXES: usize = 2_000_000;
/// Maximum number of prefixes in a shard. A larger shard is split.
pub const SHARD_PREFIXES: usize = 2_048;
