//! The maps `REPLIES` and `REPLY_TOKENS`, which limit the node's challenges, truncated answers and rejections.
//!
//! In `REPLIES`, row [`BUDGET_ROW`] holds the node's budget. The other rows form a hash set of the MAC addresses from which each
//! interface may reply.
//!
//! All CPUs read the budget, but only one reply of each batch writes to it. Any CPU can therefore use all of it, without contention.
//! The fewer replies a service has had lately, the further it may overdraw the budget. A flood thus cannot use up the share of
//! another service.
//!
//! Rejections may use only the first half of each bucket, so they give way to all other replies.

use crate::defence::{Budget, NETWORK_BUCKETS};

pub type Row = [u64; 8];

pub const BUDGET_ROW: u32 = 1 << 11;
pub const ROWS: u32 = BUDGET_ROW + 1;

/// The word with the nanoseconds between two challenges. It is 0 in a program without an agent, which ignores the whole map.
pub const INTERVAL: usize = 0;
/// The word with the budget's token bucket.
pub const BUCKET: usize = 1;
/// The word with one less than the replies of a batch, which are a power of two.
pub const BATCH_MASK: usize = 2;
/// The bucket holds the replies of this many nanoseconds, which is two of the longest jiffies.
pub const BURST: u64 = 20_000_000;
/// A quiet service may overdraw the bucket by this much.
pub const RESERVE: u64 = 4 * BURST;
/// A service is quiet while it uses at most one of this many shares of the budget.
pub const QUIET_SHARES: u64 = 256;
/// The level of a service is at most this many nanoseconds ahead of the clock. It approaches that as the service's rate grows.
pub const SERVICE_WINDOW: u64 = 1 << 28;

/// The one value of `REPLY_TOKENS`.
#[repr(C)]
pub struct Tokens {
    /// The time at which each network's bucket is full, in units of 10 ms. They take 512 KiB, which stays in the CPU's cache.
    pub networks: [u16; NETWORK_BUCKETS as usize],
    pub services: [u64; Budget::SERVICE_ROWS as usize],
}

/// Returns the key of an interface's MAC address. `mac` has the address in its low six bytes, the first byte lowest. No key is 0,
/// which marks a free word.
#[inline(always)]
pub const fn key(ingress: u32, mac: u64) -> u64 {
    mac << 16 | (ingress as u16 | 0x8000) as u64
}

/// Returns the row of the hash set that holds this key.
#[inline(always)]
pub const fn row(key: u64) -> u32 {
    ((key ^ key >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - BUDGET_ROW.ilog2())) as u32
}
