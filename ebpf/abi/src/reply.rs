//! The map `REPLIES`, with which the agent limits the node's challenges.
//!
//! Row [`BUDGET_ROW`] holds the budget. The others form a hash set of the MAC addresses from which each interface may reply. One map
//! holds both, because a program can use only 64.

pub type Row = [u64; 8];

pub const BUDGET_ROW: u32 = 1 << 11;
pub const ROWS: u32 = BUDGET_ROW + 1;

/// The word with the nanoseconds between two challenges. It is 0 in a program without an agent, which ignores the whole map.
pub const INTERVAL: usize = 0;
/// The word with the budget's token bucket.
pub const BUCKET: usize = 1;
/// The bucket holds the challenges of this many nanoseconds, which is two of the longest jiffies.
pub const BURST: u64 = 20_000_000;

/// `mac` has the address in its low six bytes, the first byte lowest. No key is 0, which marks a free word.
#[inline(always)]
pub const fn key(ingress: u32, mac: u64) -> u64 {
    mac << 16 | (ingress as u16 | 0x8000) as u64
}

#[inline(always)]
pub const fn row(key: u64) -> u32 {
    ((key ^ key >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - BUDGET_ROW.ilog2())) as u32
}
