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
    /// The version of the image in the last search that found nothing, and the time at which such a search first saw it.
    pub image: [u64; 2],
    pub step: Step,
    pub words: [u32; 44],
}

/// The next step of the current packet's search.
#[repr(C)]
pub struct Step {
    /// The target's number is valid only in this version of the image.
    pub version: u64,
    pub target: u32,
    pub signal: u32,
}

/// A token bucket, stored as the time in nanoseconds at which it is full again.
#[repr(transparent)]
pub struct RateLimit(u64);

impl RateLimit {
    /// Takes one token. Returns false if there is none.
    #[inline(always)]
    pub fn take(&mut self, per_second: u64, burst: u64) -> bool {
        self.take_many(1, per_second, burst)
    }

    /// Takes all of the tokens or none.
    #[inline(always)]
    pub fn take_many(&mut self, count: u64, per_second: u64, burst: u64) -> bool {
        // SAFETY: a helper without arguments.
        let now = unsafe { bpf_ktime_get_ns() };
        let cost = 1_000_000_000 / per_second;
        let full_at = self.0.max(now) + count * cost;
        let is_allowed = full_at - now <= burst * cost;
        if is_allowed {
            self.0 = full_at;
        }
        is_allowed
    }
}
