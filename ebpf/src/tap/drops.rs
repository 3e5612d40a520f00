//! The drop stream. While nobody watches, it costs a packet one load.

use core::ptr::read_volatile;

use aya_ebpf::helpers::generated::{bpf_ktime_get_coarse_ns, bpf_ktime_get_ns};
use sluice_abi::{Feature, Stat, UNITS_PER_NS};

use super::{SAMPLING, copy_header, publish, slot, state};
use crate::constants::enabled;
use crate::count::count_live_stat;
use crate::frame::{Context, LOOPBACK, interface};
use crate::maps::SAMPLE_TOKENS;
use crate::token_bucket;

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

/// Publishes a dropped frame of `length` bytes if its slot has a token left. The generated fast path calls this function too. The
/// result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn sample_drop(context: *mut Context, length: u32, origin: u64) -> u64 {
    // Most packets of a flood find no token, so they read only the cheaper clock.
    // SAFETY: a helper without arguments.
    let now = unsafe { bpf_ktime_get_coarse_ns() };
    if interface(context) == LOOPBACK || now >= until() {
        return 0;
    }
    let slot = slot(origin);
    let Some(bucket) = SAMPLE_TOKENS.get_ptr_mut(slot) else { return 0 };
    // SAFETY: aligned words, which user space writes.
    let (interval, burst) = unsafe {
        (read_volatile(&raw const SAMPLING.interval) as u64, read_volatile(&raw const SAMPLING.burst) as u64)
    };
    // Two CPUs that race may share one token.
    if !token_bucket::take::<1>(bucket, burst * UNITS_PER_NS, interval * UNITS_PER_NS, now * UNITS_PER_NS) {
        count_live_stat(Stat::SamplesSuppressed);
        return 0;
    }
    let Some(state) = state() else { return 0 };
    // SAFETY: a helper without arguments.
    (state.sample.time, state.sample.slot, state.sample.rate) = (unsafe { bpf_ktime_get_ns() }, slot, 0);
    copy_header(context, length, &mut state.sample);
    if !publish(&mut state.sample, interface(context), origin) {
        count_live_stat(Stat::SamplesLost);
    }
    0
}
