//! Admits the packets that an unknown sender repeats, within the node's budgets.
//!
//! The high half of a packet's hash selects a slot, and the low half is the tag of a [`Retry`].

use sluice_abi::{REPEATS_PER_SECOND, RETRIES_PER_SECOND, RETRY_SLOTS, Retry, RetryStep, defence_word};

use crate::clock::jiffies_ns;
use crate::maps::{DEFENCE, RETRIES};
use crate::token_bucket::take_packet;

/// Returns 1 if the packet may pass. `is_syn` is 0 or 1.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn admits_retry(hash: u64, is_syn: u32) -> u32 {
    let Some(slot) = Slot::of(hash) else { return 0 };
    let step = slot.step(is_syn);
    if step == RetryStep::Repeat {
        slot.store(Retry::repeated);
    }
    let is_admitted = match step {
        RetryStep::Remember | RetryStep::Wait => false,
        RetryStep::Admit => take::<RETRIES_PER_SECOND>(defence_word::RETRIES + is_syn),
        RetryStep::Follow | RetryStep::Repeat => take::<REPEATS_PER_SECOND>(defence_word::REPEATS + is_syn),
    };
    if is_admitted && step == RetryStep::Admit {
        slot.store(Retry::admitted);
    }
    is_admitted as u32
}

/// Takes one SYN from the budget for repeats.
#[inline(always)]
pub fn admits_doubtful_syn() -> bool {
    take::<REPEATS_PER_SECOND>(defence_word::REPEATS + 1)
}

#[inline(always)]
fn take<const PER_SECOND: u64>(word: u32) -> bool {
    DEFENCE.get_ptr_mut(word).is_some_and(|bucket| take_packet::<PER_SECOND, 100>(bucket, jiffies_ns()))
}

/// It reads its word at once, so that the cache miss can overlap with others.
#[derive(Clone, Copy)]
pub struct Slot {
    word: *mut u64,
    found: Retry,
    tag: u32,
    now: u32,
}

impl Slot {
    #[inline(always)]
    pub fn of(hash: u64) -> Option<Slot> {
        let word = RETRIES.get_ptr_mut((hash >> 32) as u32 % RETRY_SLOTS)?;
        // SAFETY: an aligned word of the map.
        let found = Retry(unsafe { word.read_volatile() });
        Some(Slot { word, found, tag: hash as u32, now: (jiffies_ns() >> Retry::TICK_SHIFT) as u32 })
    }

    /// Chooses between the slot and its neighbour, so that a flood's first packets rarely displace a client's.
    #[inline(always)]
    pub fn of_two(hash: u64) -> Option<Slot> {
        let (one, other) = (Slot::of(hash)?, Slot::of(hash ^ 1 << 32)?);
        Some(if one.found.suits_better(other.found, one.tag, other.now) { one } else { other })
    }

    /// Whether the same packet has come before.
    #[inline(always)]
    pub fn is_repeat(self) -> bool {
        self.found.has_tag(self.tag)
    }

    /// Remembers a first packet. Returns true if [`admits_retry`] must decide, in which case it has changed nothing.
    #[inline(always)]
    pub fn may_admit(self, is_syn: u32) -> bool {
        !matches!(self.step(is_syn), RetryStep::Remember | RetryStep::Wait)
    }

    /// Returns the packet's [`sluice_abi::flow_rank`], and remembers the attempt.
    #[inline(always)]
    pub fn rank(self) -> u32 {
        let (rank, next) = self.found.rank(self.tag, self.now);
        self.store(|_, _| next);
        rank
    }

    /// Also stores a first packet.
    #[inline(always)]
    fn step(self, is_syn: u32) -> RetryStep {
        let soonest = Retry::SOONEST + is_syn * (Retry::SOONEST_SYN - Retry::SOONEST);
        let step = self.found.step(self.tag, self.now, soonest);
        if step == RetryStep::Remember {
            self.store(Retry::first);
        }
        step
    }

    #[inline(always)]
    fn store(self, phase: impl Fn(u32, u32) -> Retry) {
        // SAFETY: an aligned word of the map. Two CPUs that race lose one update, which costs the client another retry.
        unsafe { self.word.write_volatile(phase(self.tag, self.now).0) }
    }
}
