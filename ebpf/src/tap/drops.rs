//! The drop stream. While it is off, it costs one load per packet.
//!
//! A plain token bucket would give each new token to a steady sender, and none to a sender of bursts. A slot
//! may therefore overdraw its bucket, and each borrowed token halves the chance of its next packet. A
//! sample's weight is the inverse of that chance, so the sum of a sender's weights is an unbiased estimate of
//! its packets.

use core::ptr::read_volatile;

use aya_ebpf::helpers::generated::{bpf_get_prandom_u32, bpf_ktime_get_coarse_ns, bpf_ktime_get_ns};
use sluice_abi::{Feature, FullAt, Stat, UNITS_PER_NS};

use super::{SAMPLING, copy_header, publish, slot, state};
use crate::constants::enabled;
use crate::count::count_live_stat;
use crate::frame::{Context, LOOPBACK, interface};
use crate::maps::SAMPLE_TOKENS;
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

/// Publishes a dropped frame of `length` bytes if it is chosen. The generated fast path calls this function too. The
/// result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn sample_drop(context: *mut Context, length: u32, origin: u64) -> u64 {
    // Most packets of a flood are not chosen, so they read only the cheaper clock.
    // SAFETY: a helper without arguments.
    let now = unsafe { bpf_ktime_get_coarse_ns() };
    if interface(context) == LOOPBACK || now >= until() {
        return 0;
    }
    let slot = slot(origin);
    let Some(bucket) = SAMPLE_TOKENS.get_ptr_mut(slot) else { return 0 };
    let Some(weight) = choose(bucket, now * UNITS_PER_NS) else {
        count_live_stat(Stat::SamplesSuppressed);
        return 0;
    };
    let Some(state) = state() else { return 0 };
    // SAFETY: a helper without arguments.
    (state.sample.time, state.sample.slot, state.sample.rate) = (unsafe { bpf_ktime_get_ns() }, slot, weight);
    copy_header(context, length, &mut state.sample);
    if !publish(&mut state.sample, interface(context), origin) {
        count_live_stat(Stat::SamplesLost);
    }
    0
}

/// Returns the packet's weight if it is to be sampled.
#[inline(always)]
fn choose(bucket: *mut FullAt, now: u64) -> Option<u32> {
    // SAFETY: aligned words, which user space and other CPUs write.
    let (interval, burst, full_at) = unsafe {
        (
            read_volatile(&raw const SAMPLING.interval) as u64 * UNITS_PER_NS,
            read_volatile(&raw const SAMPLING.burst) as u64 * UNITS_PER_NS,
            bucket.read_volatile(),
        )
    };
    let limit = burst + MAX_BORROWED * interval;
    let debt = token_bucket::debt(full_at, limit, now) + interval;
    let borrowed = if debt > burst { (debt - burst - 1).checked_div(interval)? + 1 } else { 0 };
    let weight = 1u32 << (borrowed & MAX_BORROWED);
    // SAFETY: a helper without arguments.
    let is_chosen = unsafe { bpf_get_prandom_u32() } & (weight - 1) == 0;
    // Of two CPUs that race, one gives up.
    (is_chosen && token_bucket::take::<1>(bucket, limit, interval, now)).then_some(weight)
}
