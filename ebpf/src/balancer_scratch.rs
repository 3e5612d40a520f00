//! Per-CPU memory of the balancer, for data that does not fit the stack or that outlives a packet.

use aya_ebpf::helpers::generated::bpf_ktime_get_ns;
use sluice_abi::Target;

/// ICMP errors are limited per hash of the client's address, so that one sender cannot exhaust the budget of
/// all.
pub const ICMP_BUCKETS: usize = 64;

#[repr(C)]
pub struct Scratch {
    /// The way back to the sender of the current tunnel packet, if that packet has a signal.
    pub sender: Target,
    pub icmp: [RateLimit; ICMP_BUCKETS],
    pub fragmenting: RateLimit,
    pub searching: RateLimit,
    pub searched_image: SearchedImage,
    pub step: Step,
    /// Room for an ICMP error, or for a copy of a packet's headers.
    pub words: [u32; 44],
}

/// The image of the last search that found no backend.
#[repr(C)]
pub struct SearchedImage {
    pub version: u64,
    /// The time at which such a search first saw this version.
    pub since_ns: u64,
}

/// The next step of the current packet's search.
#[repr(C)]
pub struct Step {
    /// The target's number is valid only in this version of the image.
    pub version: u64,
    pub target: u32,
    pub signal: u32,
}

/// The settings of a [`RateLimit`], in tokens.
#[derive(Clone, Copy)]
pub struct Rate {
    pub per_second: u64,
    pub burst: u64,
}

/// A token bucket, stored as the time in nanoseconds at which it is full again.
#[repr(transparent)]
pub struct RateLimit(u64);

impl RateLimit {
    /// Takes one token. Returns false if there is none.
    #[inline(always)]
    pub fn take(&mut self, rate: Rate) -> bool {
        self.take_many(1, rate)
    }

    /// Takes all of the tokens or none.
    #[inline(always)]
    pub fn take_many(&mut self, count: u64, rate: Rate) -> bool {
        // SAFETY: a helper without arguments.
        let now = unsafe { bpf_ktime_get_ns() };
        let cost = 1_000_000_000 / rate.per_second;
        let full_at = self.0.max(now) + count * cost;
        let is_allowed = full_at - now <= rate.burst * cost;
        if is_allowed {
            self.0 = full_at;
        }
        is_allowed
    }
}
