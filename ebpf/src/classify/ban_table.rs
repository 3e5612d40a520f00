//! Finds and stores bans. `ebpf/abi/src/ban.rs` describes the table.
//!
//! The table has no lock. A race can lose a ban, and the source's next excess then repeats it.
#![cfg_attr(feature = "tc", allow(dead_code, reason = "only XDP programs ban"))]

use sluice_abi::ban::{Ban, BanGroup, GROUPS, WAYS};

use crate::barrier::computed;
use crate::maps::BANS;

/// The entries of the table that one source can use.
pub struct Group {
    group: &'static mut BanGroup,
    fingerprint: u16,
}

impl Group {
    /// `tag` is that of the source's token bucket.
    #[inline(always)]
    pub fn of(tag: u64) -> Option<Group> {
        let index = (tag >> (u64::BITS - GROUPS.ilog2())) as u32;
        // SAFETY: an element of the map. It holds only numbers.
        let group = unsafe { &mut *BANS.get_ptr_mut(index)? };
        Some(Group { group, fingerprint: tag as u16 | 1 })
    }

    /// Returns false if the source certainly has no ban.
    #[inline(always)]
    pub fn may_have_source(&self) -> bool {
        // SAFETY: the fingerprints are one aligned word.
        let word = unsafe { (&raw const self.group.fingerprints).cast::<u64>().read_volatile() };
        word != 0 && (0..WAYS).any(|way| (word >> (16 * way)) as u16 == self.fingerprint)
    }

    #[inline(always)]
    pub fn find(&self, rule: u32, [high, low]: [u64; 2]) -> Option<usize> {
        let is_of_source = |ban: &Ban| ban.source[1] == low && ban.source[0] == high && ban.rule == rule;
        self.group.bans.iter().position(is_of_source)
    }

    #[inline(always)]
    pub fn get(&mut self, way: usize) -> &mut Ban {
        &mut self.group.bans[computed(way as u64) as usize % WAYS]
    }

    #[inline(always)]
    pub fn remove(&mut self, way: usize) {
        *self.get(way) = Ban::default();
        self.group.fingerprints[computed(way as u64) as usize % WAYS] = 0;
    }

    /// Gives the source the entry with the lowest [`Ban::retention`].
    #[inline(always)]
    pub fn claim(&mut self, now: u64) -> &mut Ban {
        // The lowest retention, with its position in the lowest bits.
        let mut lowest = u64::MAX;
        for way in 0..WAYS {
            let rank = self.group.bans[way].retention(now) * WAYS as u64 + way as u64;
            lowest = computed(lowest.min(rank));
        }

        let way = lowest as usize % WAYS;
        self.group.fingerprints[way] = self.fingerprint;
        self.get(way)
    }
}
