//! Updates counters. Only those that CPUs share need atomic operations.

use aya_ebpf::helpers::generated::{bpf_get_smp_processor_id, bpf_map_lookup_elem};
use sluice_abi::{COUNTER_SHARDS, Counted, Counter, STAGED_OFFSET, STATS, Stat, VERDICTS};

use crate::atomic;
use crate::constants::{has_counter_shards, slots};
use crate::maps::{COUNTERS, STATISTICS};
use crate::packet::Packet;

#[inline(always)]
pub fn count(packet: &Packet, slot: u32, counted: Counted) {
    let base = if packet.test_run != 0 { slots() * VERDICTS } else { 0 };
    count_live(base + slot, counted, packet.length);
}

/// Counts a frame of `length` bytes that is not a test run.
#[inline(always)]
pub fn count_live(slot: u32, counted: Counted, length: u32) {
    let mut index = slots() * counted as u32 + slot;
    let key = &raw mut index;
    // SAFETY: `key` points to a local, and `counter` to an element of the map. Without shards, that element is this CPU's own.
    unsafe {
        // The index of a test run would reach into the next shard.
        if has_counter_shards() && key.read_volatile() >= STAGED_OFFSET {
            return;
        }
        // The volatile accesses keep the index in the key during the call. A spilled copy would exceed the stack budget.
        if has_counter_shards() {
            let shard = bpf_get_smp_processor_id() % COUNTER_SHARDS;
            key.write_volatile(key.read_volatile() + shard * STAGED_OFFSET);
        }
        let counter =
            bpf_map_lookup_elem((&raw const COUNTERS).cast_mut().cast(), key.cast()).cast::<Counter>();
        if counter.is_null() {
            return;
        }
        if has_counter_shards() {
            atomic::add(&raw mut (*counter).packets, 1);
            atomic::add(&raw mut (*counter).bytes, length as u64);
        } else {
            (*counter).packets += 1;
            (*counter).bytes += length as u64;
        }
    }
}

/// Counts a packet that could not be marked, and records its interface.
#[inline(always)]
pub fn count_unmarked(packet: &Packet) {
    count_stat(packet, Stat::Unmarked);
    if let Some(interface) = STATISTICS.get_ptr_mut(packet.test_run * STATS + Stat::UnmarkedAt as u32) {
        // SAFETY: the element is this CPU's own while the program runs.
        unsafe { *interface = packet.ingress as u64 };
    }
}

#[inline(always)]
pub fn count_stat(packet: &Packet, stat: Stat) {
    increment(packet.test_run * STATS + stat as u32);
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
