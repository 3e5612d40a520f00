//! The settings and the token buckets of rate limits.
//!
//! A rule with one rate for all packets has one bucket. A rule with a rate per key (source, destination or MAC address) has a table of
//! fixed size, in which each bucket is tagged with its key's hash. A key is only ever charged in its own bucket, so other keys cannot
//! make it lose packets. A key that finds no free bucket passes.

/// Words of the map `TOKENS` for each rule. A rule uses one of them. Released pins fix the number.
pub const LIMIT_BUCKETS: u32 = 4096;
/// Groups in the table of a rule with keys. The table takes 1 MiB.
pub const LIMIT_GROUPS: u32 = 1 << 14;
/// Buckets that a key can use.
pub const LIMIT_WAYS: usize = 4;
/// Rules that have a region: twice what a node enforces, because a plan's rules and the next one's take at the same time.
pub const LIMIT_REGIONS: u32 = 128;

/// Time is counted in sixteenths of a nanosecond: one of 100 Gbit/s is 12.8 to the byte, and 64 bits hold 36 years.
pub const UNITS_PER_NS: u64 = 16;
/// Binary digits of [`Limit::cost`] below that unit.
pub const COST_DIGITS: u32 = 12;

/// A bucket, as the time at which it is full again (the "theoretical arrival time" of the generic cell rate algorithm, ITU-T I.371).
/// It is one word, so that CPUs can share it by compare-and-swap. The clock is CLOCK_MONOTONIC, or `jiffies` in a [`TaggedBucket`]
/// that fills slowly.
pub type FullAt = u64;

#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Limit {
    /// Time in which a packet or a byte is earned, in units with [`COST_DIGITS`] more.
    pub cost: u64,
    /// Time in which an empty bucket becomes full, in units.
    pub burst: u64,
    /// Bits of an IPv4 key (the low half of its IPv6-mapped form) that tell one bucket from another.
    pub mask_v4: u64,
    /// Bits of any other key. All zero, and so is `mask_v4`: the rule has one bucket.
    pub mask: [u64; 2],
    /// A [`LimitKey`] as a number.
    pub key: u32,
    /// 1: bytes of the frame are counted, as counters do; 0: packets.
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
}

/// The field that selects a packet's bucket.
#[repr(u32)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitKey {
    Source = 0,
    Destination = 1,
    SourceMac = 2,
}
