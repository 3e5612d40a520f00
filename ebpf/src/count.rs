//! Updates counters. They are per CPU, so they need no atomic operations.

use sluice_abi::{Counted, STATS, Stat, VERDICTS};

use crate::constants::slots;
use crate::maps::{COUNTERS, STATISTICS};
use crate::packet::Packet;

#[inline(always)]
pub fn count(packet: &Packet, slot: u32, counted: Counted) {
    let base = if packet.staged != 0 { slots() * VERDICTS } else { 0 };
    count_live(base + slot, counted, packet.length);
}

/// Counts a frame of `length` bytes that is not a test run.
#[inline(always)]
pub fn count_live(slot: u32, counted: Counted, length: u32) {
    if let Some(counter) = COUNTERS.get_ptr_mut(slots() * counted as u32 + slot) {
        // SAFETY: the element is this CPU's own while the program runs.
        unsafe {
            (*counter).packets += 1;
            (*counter).bytes += length as u64;
        }
    }
}

/// Counts a packet that could not be marked, and records its interface.
#[inline(always)]
pub fn count_unmarked(packet: &Packet) {
    count_stat(packet, Stat::Unmarked);
    if let Some(place) = STATISTICS.get_ptr_mut(packet.staged * STATS + Stat::UnmarkedAt as u32) {
        // SAFETY: the element is this CPU's own while the program runs.
        unsafe { *place = packet.ingress as u64 };
    }
}

#[inline(always)]
pub fn count_stat(packet: &Packet, stat: Stat) {
    increment(packet.staged * STATS + stat as u32);
}

#[inline(always)]
pub fn count_live_stat(stat: Stat) {
    increment(stat as u32);
}

#[inline(always)]
fn increment(statistic: u32) {
    if let Some(counter) = STATISTICS.get_ptr_mut(statistic) {
        // SAFETY: the element is this CPU's own while the program runs.
        unsafe { *counter += 1 };
    }
}
