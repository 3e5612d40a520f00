//! Counters: per-CPU arrays of [`Counter`], pinned for the node's life and shared by programs.

/// Maximum number of slots for rules, defaults and balancer targets on one node. The agent records which
/// (policy uid, name) owns each. Two plans of [`MAX_ENTRIES`](crate::MAX_ENTRIES) fit, because both count
/// while one replaces the other. A slot takes 96 bytes on every possible CPU, so the loader sizes the array
/// by the slots in use.
pub const MAX_SLOTS: u32 = 24_576;
/// On a node with many CPUs, the largest array has this many copies instead of one for each CPU. CPUs that share a copy add atomically.
pub const COUNTER_SHARDS: u32 = 32;
/// Counters of one slot, one per [`Counted`].
pub const VERDICTS: u32 = 6;
/// Offset of the counters for test runs (ingress interface 1, the loopback), which must not change live
/// counters. The node's map ends here, so it does not count test runs.
pub const STAGED_OFFSET: u32 = MAX_SLOTS * VERDICTS;

#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Counter {
    pub packets: u64,
    /// Frame length from the Ethernet header on, without FCS.
    pub bytes: u64,
}

/// The outcome that a counter records. Its index is `counted * slots + slot`. Neighbouring rules usually have
/// the same outcome, so this layout lets their counters share cache lines.
#[repr(u32)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Counted {
    Pass = 0,
    Drop = 1,
    Next = 2,
    /// The entry matched in Audit mode, so its action was not applied.
    Audited = 3,
    /// At a VIP: the packet was too long after encapsulation. The chosen backend's slot also counts it as
    /// dropped.
    Oversize = 4,
    /// The rule has a non-terminal action, and evaluation continued with the next rule.
    Continue = 5,
}

impl Counted {
    /// At a rule: the packet was redirected. Only VIPs count oversize packets, so the two share an element.
    pub const REDIRECT: Counted = Counted::Oversize;
}

/// Elements of the per-CPU array of node statistics.
#[repr(u32)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stat {
    /// Every packet seen.
    Packets = 0,
    Malformed = 1,
    FailsafePassed = 2,
    /// Failsafe packets that exceeded the source's rate and were evaluated by the rules.
    FailsafeLimited = 3,
    Transmitted = 4,
    /// No healthy backend behind the VIP.
    NoBackend = 5,
    /// Too long after encapsulation for the next hop's MTU; see [`Counted::Oversize`].
    Oversize = 6,
    Decapsulated = 7,
    /// No next hop known for the backend.
    NoNextHop = 8,
    /// Encapsulated packets whose outer source is not a balancer of the plan.
    DecapRefused = 9,
    /// Packets to a VIP whose TTL or hop limit was too low to forward them.
    HopLimitExceeded = 10,
    /// Packets that could not be marked, because the driver has no headroom for metadata.
    Unmarked = 11,
    /// Samples of drops that found the ring full.
    SamplesLost = 12,
    /// Drops that were not sampled because their rule exceeded its sampling rate.
    SamplesSuppressed = 13,
    /// The index of the interface on which this CPU last counted [`Stat::Unmarked`]. This is not a counter.
    UnmarkedAt = 14,
    /// Packets on sampled interfaces. Their programs count here instead of in [`Stat::Packets`].
    SamplePool = 15,
    /// New keys of rate limits that took the bucket of a busy key.
    ///
    /// The pin fixes the size of the array. Test runs never count [`Stat::SamplesSuppressed`], so this takes their element.
    LimitEvictions = STATS + 13,
}
/// Elements in each half of the statistics array. The second half is for test runs.
pub const STATS: u32 = 16;
