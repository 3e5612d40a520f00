//! Reads and writes one bucket of the attempt log. `ebpf/abi/src/attempt_log.rs` describes it.

use sluice_abi::{LOG_BUCKETS, LOG_WAYS, LogEntry, Retry, SEGMENT_BUCKETS};

use super::Attempt;
use crate::barrier::{computed, opaque, prefetch};
use crate::maps::ATTEMPTS;

/// Repeats 32 bits in both halves of a word.
const BOTH_HALVES: u64 = 1 << 32 | 1;
const SIGN_BITS: u64 = BOTH_HALVES << 31;

/// The bucket of one sender.
#[derive(Clone, Copy)]
pub struct Log {
    bucket: *mut u32,
    tag: u32,
    /// The bits of an entry that identify the sender. Only a datagram's sender has several flows.
    mask: u32,
}

impl Log {
    #[inline(always)]
    pub fn of(Attempt { hash, service }: Attempt) -> Option<Log> {
        let index = if service.is_segment() {
            LOG_BUCKETS + (hash >> 32) as u32 % SEGMENT_BUCKETS
        } else {
            // The product scales 32 bits of the hash to the number of buckets, which is no power of two.
            ((hash >> 32) * LOG_BUCKETS as u64 >> 32) as u32
        };
        let mask = if service.is_udp() { LogEntry::SENDER } else { LogEntry::SENDER | LogEntry::FLOW };
        Some(Log { bucket: ATTEMPTS.get_ptr_mut(index)?.cast(), tag: hash as u32, mask })
    }

    #[inline(always)]
    pub fn prefetch(self) {
        // SAFETY: the bucket is in the map.
        unsafe { prefetch(self.bucket) }
    }

    /// Whether the bucket has an entry of the sender. It compares two entries at a time, without a branch.
    #[inline(always)]
    pub fn has_sender(self) -> bool {
        let sender_entry = self.sender_entry() as u64 * BOTH_HALVES;
        let mask = self.mask as u64 * BOTH_HALVES;
        let mut equal = 0;
        for pair in 0..LOG_WAYS / 2 {
            // SAFETY: an aligned word of the bucket, which other CPUs may overwrite.
            let entries = unsafe { self.bucket.cast::<u64>().add(pair).read_volatile() };
            let differences = ((entries ^ sender_entry) & mask) >> 1;
            // The sign bit of a half survives only if nothing is subtracted from it.
            equal = computed(equal | (SIGN_BITS - differences));
        }
        equal & SIGN_BITS != 0
    }

    /// Returns the sender's newest attempt. It has no branches, which would multiply the verifier's work.
    #[inline(always)]
    pub fn find(self, now: u32) -> Option<Retry> {
        let sender_entry = self.sender_entry();
        let mut newest = 0;
        for way in (0..LOG_WAYS).rev() {
            // SAFETY: an entry of the bucket, which other CPUs may overwrite.
            let entry = unsafe { self.bucket.add(way).read_volatile() };
            let difference = ((entry ^ sender_entry) & self.mask) as u64;
            let ones_if_equal = opaque(difference.wrapping_sub(1)) >> 32;
            // This replaces the value with the entry if that is the sender's.
            newest = computed(newest ^ ((newest ^ entry as u64) & ones_if_equal));
        }
        if newest == 0 {
            return None;
        }
        Some(LogEntry(newest as u32).to_retry(self.tag, now))
    }

    /// Adds an entry at the front, and pushes the oldest one out. The entries move in pairs.
    ///
    /// Two CPUs that race for a bucket may lose an entry, which costs its client another retry.
    #[inline(always)]
    pub fn push(self, retry: Retry) {
        // SAFETY: all accesses are within the bucket.
        unsafe {
            for pair in (1..LOG_WAYS / 2).rev() {
                let older = computed(self.bucket.add(2 * pair - 1).cast::<u64>().read_unaligned());
                self.bucket.cast::<u64>().add(pair).write_volatile(older);
            }
            let newest = self.bucket.read_volatile() as u64;
            self.bucket.cast::<u64>().write_volatile(newest << 32 | LogEntry::of(retry).0 as u64);
        }
    }

    #[inline(always)]
    fn sender_entry(self) -> u32 {
        LogEntry::of(Retry::first(self.tag, 0)).0
    }
}
