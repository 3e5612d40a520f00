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
        let own = |way| Some(Slot::at(hash, way)?.get()).filter(|found| found.has_sender_of(hash as u32));
        own(0).or_else(|| own(1))
    }

    /// Overwrites the fitter of the two slots, unless that would replace a protected attempt with an unprotected one.
    #[inline(always)]
    pub fn store(hash: u64, retry: Retry, now: u32) {
        let (Some(one), Some(other)) = (Slot::at(hash, 0), Slot::at(hash, 1)) else { return };
        let fitness = |slot: Slot| computed(slot.get().fitness(retry.tag(), now) as u64);
        let slot = if fitness(one) >= fitness(other) { one } else { other };
        let found = slot.get();
        if found.has_sender_of(retry.tag()) || retry.is_protected(now) || !found.is_protected(now) {
            // SAFETY: an aligned word of the map. Two CPUs that race lose one update, which costs the client another retry.
            unsafe { slot.0.write_volatile(retry.0) }
        }
    }

    #[inline(always)]
    pub fn prefetch(hash: u64) {
        // SAFETY: the slot is in the map.
        Slot::at(hash, 0).into_iter().for_each(|slot| unsafe { prefetch(slot.0) });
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
