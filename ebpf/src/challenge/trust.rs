//! The table of the sources that have answered a challenge or completed a handshake.
//!
//! Any live host answers a challenge, even if the SYN was forged. A source is therefore trusted only once it has also repeated its SYN.

use sluice_abi::proof::{TRUSTED_TAGS, short_tag};
use sluice_abi::{
    INITIAL_SYNS, SYNS_PER_HANDSHAKE, SYNS_PER_TRUSTED_SOURCE, TRUST_SECONDS, TRUSTED_SLOTS, TrustedSource,
};

use super::segment::Segment;
use crate::clock::jiffies_ns;
use crate::constants::may_challenge;
use crate::maps::TRUSTED;
use crate::packet::Packet;
use crate::proofs;
use crate::source_bucket::SourceBucket;

/// Seconds are units of 2^30 ns here.
const SECOND_SHIFT: u32 = 30;
const CONFIRMED: u64 = 1;

/// Returns 1 if the packet's source has proved that it receives packets at its address.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn is_trusted(packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    (may_challenge() && Trust::of(packet).is_some_and(|trust| trust.is_confirmed())) as u32
}

/// Makes the packet's source answer a challenge again.
#[inline(always)]
pub fn end_trust(packet: &Packet) {
    if let Some(trust) = Trust::of(packet).filter(|trust| trust.has_answered()) {
        trust.clear();
    }
}

/// The slot of one source.
#[derive(Clone, Copy)]
pub struct Trust {
    source: *mut TrustedSource,
    identity: u64,
    hash: u64,
}

impl Trust {
    #[inline(always)]
    pub fn of(packet: &Packet) -> Option<Trust> {
        let hash = Segment::of(packet).source_hash();
        let source = TRUSTED.get_ptr_mut(slot(hash))?;
        // SAFETY: an aligned word of the map.
        let identity = unsafe { (&raw const (*source).identity).read_volatile() };
        Some(Trust { source, identity, hash })
    }

    #[inline(always)]
    pub fn has_answered(self) -> bool {
        let is_same_source = (self.identity >> 32) as u32 == self.hash as u32;
        is_same_source && self.age_seconds() < TRUST_SECONDS
    }

    #[inline(always)]
    fn age_seconds(self) -> u32 {
        now().wrapping_sub(self.identity as u32 & !(CONFIRMED as u32)) >> 1
    }

    #[inline(always)]
    pub fn is_confirmed(self) -> bool {
        self.has_answered() && self.identity & CONFIRMED != 0
    }

    /// Notes an answer to a challenge.
    #[inline(always)]
    pub fn store_unconfirmed(self) {
        self.store(false);
    }

    /// Notes the SYN that follows an answer, or a completed handshake.
    #[inline(always)]
    pub fn store_confirmed(self) {
        self.store(true);
    }

    #[inline(always)]
    fn store(self, is_confirmed: bool) {
        let identity = self.hash << 32 | now() as u64 | is_confirmed as u64;
        // The slot was empty, expired or another source's, so its counts are reset.
        if !self.has_answered() {
            self.update(|_, _| (INITIAL_SYNS, 0));
        }
        // SAFETY: an aligned word of the map.
        unsafe { (&raw mut (*self.source).identity).write_volatile(identity) };
        self.store_tag();
    }

    /// Writes the source's short tag, which [`Trust::may_exist`] reads.
    #[inline(always)]
    fn store_tag(self) {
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

    #[inline(always)]
    pub fn note_handshake(self) {
        self.update(|allowance, answers| (allowance + SYNS_PER_HANDSHAKE, answers));
    }

    #[inline(always)]
    pub fn note_answer(self) {
        self.update(|allowance, answers| (allowance, answers + 1));
    }

    /// Whether the source has answered a challenge and has not repeated that SYN yet.
    #[inline(always)]
    pub fn awaits_repeat(self) -> bool {
        // SAFETY: an aligned field of the map.
        unsafe { (&raw const (*self.source).answers).read_volatile() != 0 }
    }

    /// An answer and its repeated SYN restore the initial allowance. A node that sees no handshakes has no other way to refill it.
    #[inline(always)]
    pub fn note_repeat(self) {
        self.update(|allowance, answers| (allowance.max(INITIAL_SYNS), answers.saturating_sub(1)));
    }

    /// Charges a SYN to the source's allowance and to its rate.
    #[inline(always)]
    pub fn take_syn(self) -> bool {
        let allowance_before = self.update(|allowance, answers| (allowance.saturating_sub(1), answers));
        allowance_before != 0
            && SourceBucket::of_client(self.hash).is_some_and(SourceBucket::take::<SYNS_PER_TRUSTED_SOURCE>)
    }

    /// Changes the allowance and the answers, and returns the earlier allowance. Two CPUs that race lose one change.
    #[inline(always)]
    fn update(self, change: impl FnOnce(u32, u32) -> (u32, u32)) -> u32 {
        // SAFETY: aligned fields of the map.
        unsafe {
            let allowance_field = &raw mut (*self.source).allowance;
            let answers_field = &raw mut (*self.source).answers;
            // The callers add without a limit, so the read applies it.
            let read = |field: *mut u32| field.read_volatile().min(SYNS_PER_TRUSTED_SOURCE as u32);

            let allowance_before = read(allowance_field);
            let (allowance, answers) = change(allowance_before, read(answers_field));
            allowance_field.write_volatile(allowance);
            answers_field.write_volatile(answers);
            allowance_before
        }
    }
}

#[inline(always)]
fn slot(hash: u64) -> u32 {
    (hash >> 32) as u32 % TRUSTED_SLOTS
}

/// Returns the current second, shifted past the bit [`CONFIRMED`] as in an identity.
#[inline(always)]
fn now() -> u32 {
    ((jiffies_ns() >> SECOND_SHIFT) as u32) << 1
}
