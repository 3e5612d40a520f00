//! The defences' token buckets for single sources and networks. Each holds the packets of one second.
//!
//! A flood meets another bucket with each packet, so they have no lock. Two CPUs that race for a bucket let one more packet pass.

use sluice_abi::{CLIENT_BUCKETS, NETWORK_BUCKETS};

use crate::clock::jiffies_ns;
use crate::maps::{CLIENT_TOKENS, SOURCE_TOKENS};

pub const SECOND: u64 = 1_000_000_000;

/// It reads its word at once, so that the cache miss can overlap with others.
pub struct SourceBucket {
    word: *mut u64,
    full_at: u64,
}

impl SourceBucket {
    /// Returns the bucket for the challenges to a network. The high half of the hash selects it.
    #[inline(always)]
    pub fn of_network(hash: u64) -> Option<SourceBucket> {
        SOURCE_TOKENS.get_ptr_mut((hash >> 32) as u32 % NETWORK_BUCKETS).map(SourceBucket::at)
    }

    /// Returns the bucket for a client's new flows. They have their own table, because a SYN flood charges every bucket of the other.
    #[inline(always)]
    pub fn of_client(hash: u64) -> Option<SourceBucket> {
        CLIENT_TOKENS.get_ptr_mut((hash >> 48) as u32 % CLIENT_BUCKETS).map(SourceBucket::at)
    }

    #[inline(always)]
    fn at(word: *mut u64) -> SourceBucket {
        // SAFETY: an aligned word of a map.
        SourceBucket { word, full_at: unsafe { word.read_volatile() } }
    }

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
    pub fn refund(self, cost: u64) {
        self.store(self.full_at.saturating_sub(cost));
    }

    #[inline(always)]
    fn store(&self, full_at: u64) {
        // SAFETY: an aligned word of the map.
        unsafe { self.word.write_volatile(full_at) };
    }
}
