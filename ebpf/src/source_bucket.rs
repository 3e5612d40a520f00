//! The defences' token buckets for single sources. Each holds the packets of one second.
//!
//! A flood meets another bucket with each packet, so they have no lock. Two CPUs that race for a bucket let an extra packet pass.

use sluice_abi::CLIENT_BUCKETS;

use crate::clock::jiffies_ns;
use crate::maps::CLIENT_TOKENS;

pub const SECOND: u64 = 1_000_000_000;

pub struct SourceBucket {
    word: *mut u64,
    full_at: u64,
}

impl SourceBucket {
    /// Returns the bucket for a client's new flows.
    #[inline(always)]
    pub fn of_client(hash: u64) -> Option<SourceBucket> {
        let word = CLIENT_TOKENS.get_ptr_mut((hash >> 48) as u32 % CLIENT_BUCKETS)?;
        // SAFETY: an aligned word of the map.
        Some(SourceBucket { word, full_at: unsafe { word.read_volatile() } })
    }

    /// Takes one packet from a bucket that gains `PER_SECOND`. Returns false if it is empty.
    #[inline(always)]
    pub fn take<const PER_SECOND: u64>(self) -> bool {
        let now = jiffies_ns();
        let full_at = self.full_at.max(now) + SECOND / PER_SECOND;
        let is_within = full_at <= now + SECOND;
        if is_within {
            self.store(full_at);
        }
        is_within
    }

    /// Returns the nanoseconds until the bucket is full.
    #[inline(always)]
    pub fn debt(&self) -> u64 {
        self.full_at.saturating_sub(jiffies_ns()).min(SECOND)
    }

    #[inline(always)]
    pub fn charge(self, cost: u64) {
        self.store(self.full_at.max(jiffies_ns()) + cost);
    }

    #[inline(always)]
    fn store(&self, full_at: u64) {
        // SAFETY: an aligned word of the map.
        unsafe { self.word.write_volatile(full_at) };
    }
}
