//! The summary of the flow table, which rules out most unknown flows without a read of the table. It stays in the CPU's cache.
//!
//! Each bucket has eight bits, and each entry maps to two of them. A set bit says that no entry with this bit can be wanted. A summary of
//! zeros therefore hides nothing, and suits any table.

use super::{FLOW_BUCKETS, FlowEntry, PEER_BUCKETS, TAG_SHIFT, flow_state};

const BITS: u32 = 8;
const BUCKETS_PER_WORD: u32 = u64::BITS / BITS;
/// The words of the summary. They take 320 KiB.
pub const SUMMARY_WORDS: u32 = (FLOW_BUCKETS + PEER_BUCKETS) / BUCKETS_PER_WORD;
/// The buckets that one run of the program `sluice_summary` summarises.
pub const SUMMARY_BATCH: u32 = 512;

/// The place of one bucket in the summary.
#[derive(Clone, Copy)]
pub struct SummaryPlace {
    pub word: u32,
    shift: u32,
}

impl SummaryPlace {
    #[inline(always)]
    pub const fn of(bucket: u32) -> SummaryPlace {
        SummaryPlace { word: bucket / BUCKETS_PER_WORD, shift: bucket % BUCKETS_PER_WORD * BITS }
    }

    /// Returns all bits of the bucket.
    #[inline(always)]
    pub const fn all(self) -> u64 {
        ((1 << BITS) - 1) << self.shift
    }

    /// Whether the word has one of [`SummaryPlace::bits`]. This takes fewer instructions than building those.
    #[inline(always)]
    pub const fn rules_out(self, word: u64, entry: FlowEntry) -> bool {
        let bucket_bits = word >> self.shift;
        let tag = entry.0 >> TAG_SHIFT;
        let first_position = tag % BITS as u64;
        let second_position = tag / BITS as u64 % BITS as u64;
        (bucket_bits >> first_position | bucket_bits >> second_position) & 1 != 0
    }

    /// Returns the bits of the entry's tag.
    #[inline(always)]
    pub const fn bits(self, entry: FlowEntry) -> u64 {
        let tag = (entry.0 >> TAG_SHIFT) as u32;
        ((1 << (tag % BITS) | 1 << (tag / BITS % BITS)) as u64) << self.shift
    }
}

impl FlowEntry {
    /// Whether the summary must show the entry.
    #[inline(always)]
    pub const fn may_be_wanted(self, now: u64) -> bool {
        self.state_at(now) > flow_state::REJECTED
    }
}
