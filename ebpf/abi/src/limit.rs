//! The settings and the token buckets of rate limits.
//!
//! A rule with one rate for all packets has one bucket. A rule with a rate per key (source, destination or MAC address) has a table of
//! fixed size, in which each bucket is tagged with its key's hash. A key is only ever charged in its own bucket, so other keys cannot
//! make it lose packets. A key that finds no free bucket takes the one with the least debt.

/// Words of the map `TOKENS` for each rule. A rule uses one of them. The pin fixes the size of the map.
pub const LIMIT_BUCKETS: u32 = 4096;
/// Groups in the table of a rule with keys. The table takes 1 MiB.
pub const LIMIT_GROUPS: u32 = 1 << 14;
/// Buckets that a key can use.
pub const LIMIT_WAYS: usize = 4;
/// Number of bucket regions, one per rule. It is twice a node's limit, because two plans run while one
/// replaces the other.
pub const LIMIT_REGIONS: u32 = 128;

/// Time units per nanosecond. A byte takes 12.8 units at 10 Gbit/s, and 64 bits hold 36 years.
pub const UNITS_PER_NS: u64 = 16;
/// Fractional bits of [`Limit::cost`].
pub const COST_DIGITS: u32 = 12;

/// A bucket, as the time at which it is full again (the "theoretical arrival time" of the generic cell rate algorithm, ITU-T I.371).
/// It is one word, so that CPUs can share it by compare-and-swap. The clock is CLOCK_MONOTONIC, or `jiffies` in a [`TaggedBucket`]
/// that fills slowly.
pub type FullAt = u64;

#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Limit {
    /// Time to refill one packet or byte, in units with [`COST_DIGITS`] fractional bits.
    pub cost: u64,
    /// Time in which an empty bucket becomes full, in units.
    pub burst: u64,
    /// The bits of an IPv4 key (the low half of its IPv6-mapped form) that select a bucket.
    pub mask_v4: u64,
    /// The same for any other key. If this and `mask_v4` are zero, the rule has a single bucket.
    pub mask: [u64; 2],
    /// A [`LimitKey`] as a number.
    pub key: u32,
    /// 1 if the limit counts frame bytes, as the counters do, and 0 if it counts packets.
    pub bytes: u32,
}

impl Limit {
    /// Whether the rule has a bucket for each key, and therefore needs a table.
    #[inline(always)]
    pub const fn has_keys(&self) -> bool {
        self.mask_v4 | self.mask[0] | self.mask[1] != 0
    }
}

#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct TaggedBucket {
    /// The seeded hash of the key that owns the bucket. The lowest bit says that the key has exceeded the rate.
    pub tag: u64,
    pub full_at: FullAt,
}

/// The buckets that one key can use. They fill one cache line.
pub type BucketGroup = [TaggedBucket; LIMIT_WAYS];

/// Flags in the first argument of the program's function `is_over_limit`. The low 16 bits hold the entry's setting.
pub mod limit_request {
    /// The key is an IPv4 address.
    pub const IPV4: u32 = 1 << 16;
    /// The packet is a test run, which brings its own time.
    pub const STAGED: u32 = 1 << 17;
    /// A source that may be banned is not charged, and counts as above the rate.
    pub const BANS: u32 = 1 << 18;
}

/// The field that selects a packet's bucket.
#[repr(u32)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitKey {
    Source = 0,
    Destination = 1,
    SourceMac = 2,
}
