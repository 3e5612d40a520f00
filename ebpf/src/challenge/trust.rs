//! The table of the sources that have answered a challenge or completed a handshake.
//!
//! Any live host answers a challenge, even if the SYN was forged. A source is therefore trusted only once it has also repeated its SYN.

use sluice_abi::proof::{TRUSTED_TAGS, short_tag};
use sluice_abi::{SYNS_PER_TRUSTED_SOURCE, TRUST_SECONDS, TRUSTED_SLOTS, TrustedSource};

use crate::clock::jiffies_ns;
use crate::maps::TRUSTED;
use crate::proofs;
use crate::token_bucket::take_packet;

/// Seconds are units of 2^30 ns here.
const SECOND_SHIFT: u32 = 30;
const CONFIRMED: u64 = 1;

/// The slot of one source.
#[derive(Clone, Copy)]
pub struct Trust {
    source: *mut TrustedSource,
    identity: u64,
    hash: u64,
}

impl Trust {
    #[inline(always)]
    pub fn of(hash: u64) -> Option<Trust> {
        let source = TRUSTED.get_ptr_mut(slot(hash))?;
        // SAFETY: an aligned word of the map.
        Some(Trust { source, identity: unsafe { (&raw const (*source).identity).read_volatile() }, hash })
    }

    #[inline(always)]
    pub fn has_answered(self) -> bool {
        (self.identity >> 32) as u32 == self.hash as u32
            && now().wrapping_sub(self.identity as u32 & !1) >> 1 < TRUST_SECONDS
    }

    #[inline(always)]
    pub fn is_confirmed(self) -> bool {
        self.has_answered() && self.identity & CONFIRMED != 0
    }

    /// Notes an answer, or with `is_confirmed` the SYN that follows it or a completed handshake.
    #[inline(always)]
    pub fn store(self, is_confirmed: bool) {
        let identity = self.hash << 32 | now() as u64 | is_confirmed as u64;
        // SAFETY: an aligned word of the map.
        unsafe { (&raw mut (*self.source).identity).write_volatile(identity) };
        self.store_tag();
    }

    #[inline(always)]
    pub fn store_tag(self) {
        proofs::set_byte(TRUSTED_TAGS, slot(self.hash), short_tag(self.hash));
    }

    /// Returns false if the source with this hash has certainly not answered. It does not read the table itself.
    #[inline(always)]
    pub fn may_exist(hash: u64) -> bool {
        // SAFETY: a byte of the map, which other CPUs may overwrite.
        proofs::element::<u8>(TRUSTED_TAGS, slot(hash))
            .is_none_or(|tag| unsafe { tag.read_volatile() } == short_tag(hash))
    }

    #[inline(always)]
    pub fn clear(self) {
        // SAFETY: an aligned word of the map.
        unsafe { (&raw mut (*self.source).identity).write_volatile(0) };
    }

    /// The rate bounds a flood that forges the address of a trusted source.
    #[inline(always)]
    pub fn take_syn(self) -> bool {
        // SAFETY: a word of the map.
        let bucket = unsafe { &raw mut (*self.source).full_at };
        take_packet::<SYNS_PER_TRUSTED_SOURCE, SYNS_PER_TRUSTED_SOURCE>(bucket, jiffies_ns())
    }
}

#[inline(always)]
fn slot(hash: u64) -> u32 {
    (hash >> 32) as u32 % TRUSTED_SLOTS
}

/// Returns the second in its place in an identity.
#[inline(always)]
fn now() -> u32 {
    ((jiffies_ns() >> SECOND_SHIFT) as u32) << 1
}
