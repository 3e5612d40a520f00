//! The retry table. A sender may use either of two neighbouring slots.

use sluice_abi::{RETRY_SLOTS, Retry};

use crate::barrier::{computed, prefetch};
use crate::maps::RETRIES;

#[derive(Clone, Copy)]
pub struct Slot(*mut u64);

impl Slot {
    /// Returns the sender's attempt, if it has a slot.
    #[inline(always)]
    pub fn of_sender(hash: u64) -> Option<Retry> {
        let in_way = |way| {
            let stored = Slot::at(hash, way)?.get();
            if stored.has_sender_of(hash as u32) { Some(stored) } else { None }
        };
        in_way(0).or_else(|| in_way(1))
    }

    /// Overwrites the slot with the higher [`Retry::fitness`], unless that would replace a protected attempt with an unprotected one.
    #[inline(always)]
    pub fn store(hash: u64, retry: Retry, now: u32) {
        let (Some(first), Some(second)) = (Slot::at(hash, 0), Slot::at(hash, 1)) else { return };
        let fitness = |slot: Slot| computed(slot.get().fitness(retry.tag(), now) as u64);
        let slot = if fitness(first) >= fitness(second) { first } else { second };
        let stored = slot.get();
        if stored.has_sender_of(retry.tag()) || retry.is_protected(now) || !stored.is_protected(now) {
            // SAFETY: an aligned word of the map. Two CPUs that race lose one update, which costs the client another retry.
            unsafe { slot.0.write_volatile(retry.0) }
        }
    }

    #[inline(always)]
    pub fn prefetch(hash: u64) {
        if let Some(slot) = Slot::at(hash, 0) {
            // SAFETY: the slot is in the map.
            unsafe { prefetch(slot.0) };
        }
    }

    #[inline(always)]
    fn at(hash: u64, way: u32) -> Option<Slot> {
        RETRIES.get_ptr_mut(((hash >> 32) as u32 ^ way) % RETRY_SLOTS).map(Slot)
    }

    #[inline(always)]
    fn get(self) -> Retry {
        // SAFETY: an aligned word of the map.
        Retry(unsafe { self.0.read_volatile() })
    }
}
