//! Marks the senders that have retried in the last three seconds. The table stays in the CPU's cache. Senders share its bytes, so it
//! may report one that has not retried, but it misses none.

use sluice_abi::proof::{RETRIED, RETRIED_WORDS};

use crate::clock::jiffies_ns;
use crate::maps::PROOFS;

/// Times are in units of 2^28 ns. Their lowest bit is always set, which tells them from an unused byte.
const TIME_SHIFT: u32 = 28;
const LIFETIME: u8 = 10;

#[inline(always)]
pub fn mark_retry(hash: u64) {
    if let Some(byte) = byte_of_sender(hash) {
        // SAFETY: a byte of the map.
        unsafe { byte.write_volatile(now()) };
    }
}

/// Whether the sender may have retried recently.
#[inline(always)]
pub fn has(hash: u64) -> bool {
    // SAFETY: a byte of the map, which other CPUs may overwrite.
    let time = byte_of_sender(hash).map_or(0, |byte| unsafe { byte.read_volatile() });
    time != 0 && now().wrapping_sub(time) <= LIFETIME
}

#[inline(always)]
pub fn prefetch(hash: u64) {
    if let Some(byte) = byte_of_sender(hash) {
        // SAFETY: a byte of the map.
        unsafe { crate::barrier::prefetch(byte) };
    }
}

#[inline(always)]
fn byte_of_sender(hash: u64) -> Option<*mut u8> {
    let word = PROOFS.get_ptr_mut(RETRIED + (hash >> 32) as u32 % RETRIED_WORDS)?;
    // The highest three bits of the hash select one of the word's eight bytes.
    Some(word.cast::<u8>().wrapping_add((hash >> 61) as usize))
}

#[inline(always)]
fn now() -> u8 {
    (jiffies_ns() >> TIME_SHIFT) as u8 | 1
}
