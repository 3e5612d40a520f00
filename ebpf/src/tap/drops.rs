//! The drop stream. While it is off, it costs one load per packet.
//!
//! A plain token bucket would give each new token to a steady sender, and none to a sender of bursts. A slot
//! may therefore overdraw its bucket, and each borrowed token halves the chance of its next packet. A
//! sample's weight is the inverse of that chance, so the sum of a sender's weights is an unbiased estimate of
//! its packets.

use core::ptr::read_volatile;

use aya_ebpf::helpers::generated::bpf_ktime_get_ns;
use sluice_abi::{Feature, FullAt, Stat, UNITS_PER_NS, sampling_hash};

use super::{SAMPLING, copy_header, publish, slot, state};
use crate::clock::{coarse_ns, jiffies_ns};
use crate::constants::enabled;
use crate::count::count_live_stat;
use crate::frame::{Context, LOOPBACK, interface};
use crate::maps::{SAMPLE_TOKENS, STATISTICS};
use crate::token_bucket;

/// Keeps a weight within 32 bits.
const MAX_BORROWED: u64 = 31;

/// Whether the agent has turned the stream on. It may have timed out since.
#[inline(always)]
pub fn is_wanted() -> bool {
    enabled(Feature::DropStream) && until() != 0
}

#[inline(always)]
fn until() -> u64 {
    // SAFETY: an aligned word, which user space writes.
    unsafe { read_volatile(&raw const SAMPLING.until) }
}

/// Publishes a dropped frame of `length` bytes if it is chosen. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn sample_drop(context: *mut Context, length: u32, origin: u64) -> u64 {
    if interface(context) == LOOPBACK {
        return 0;
    }
    let slot = slot(origin);
    let Some((bucket, weight)) = choose(slot).filter(|_| coarse_ns() < until()) else { return 0 };
    let (interval, burst) = settings();
    // Of two CPUs that race, one gives up.
    if !token_bucket::take::<1>(
        bucket,
        burst + MAX_BORROWED * interval,
        interval,
        jiffies_ns() * UNITS_PER_NS,
    ) {
        count_live_stat(Stat::SamplesSuppressed);
        return 0;
    }
    let Some(state) = state() else { return 0 };
    // SAFETY: a helper without arguments.
    (state.sample.time, state.sample.slot, state.sample.rate) = (unsafe { bpf_ktime_get_ns() }, slot, weight);
    copy_header(context, length, &mut state.sample);
    if !publish(&mut state.sample, interface(context), origin) {
        count_live_stat(Stat::SamplesLost);
    }
    0
}

/// Whether [`sample_drop`] may choose the packet. Most packets of a flood then need no call.
#[inline(always)]
pub fn may_choose(slot: u32) -> bool {
    choose(slot).is_some()
}

/// Returns the slot's bucket and the weight of a chosen packet, and counts any other as suppressed. The choice follows from the CPU's
/// packet counter, so a second call for the same packet repeats it.
#[inline(always)]
fn choose(slot: u32) -> Option<(*mut FullAt, u32)> {
    let packets = if enabled(Feature::Sampling) { Stat::SamplePool } else { Stat::Packets };
    let (bucket, random) =
        (SAMPLE_TOKENS.get_ptr_mut(slot)?, sampling_hash(*STATISTICS.get(packets as u32)?));
    let (now, (interval, burst)) = (jiffies_ns() * UNITS_PER_NS, settings());
    // SAFETY: an aligned word of the map, which other CPUs write.
    let debt = token_bucket::debt(unsafe { bucket.read_volatile() }, burst + MAX_BORROWED * interval, now)
        + interval;
    let borrowed =
        if debt > burst { ((debt - burst - 1).checked_div(interval)? + 1) & MAX_BORROWED } else { 0 };
    if random > u64::MAX >> borrowed {
        count_live_stat(Stat::SamplesSuppressed);
        return None;
    }
    Some((bucket, 1 << borrowed))
}

/// Returns the interval and the burst.
#[inline(always)]
fn settings() -> (u64, u64) {
    // SAFETY: aligned words, which user space writes.
    let (interval, burst) =
        unsafe { (read_volatile(&raw const SAMPLING.interval), read_volatile(&raw const SAMPLING.burst)) };
    (interval as u64 * UNITS_PER_NS, burst as u64 * UNITS_PER_NS)
}
