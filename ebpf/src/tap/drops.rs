//! The drop stream. While nobody watches, it costs a packet one load.

use core::ptr::read_volatile;

use aya_ebpf::helpers::generated::bpf_ktime_get_ns;
use sluice_abi::{Feature, Stat, UNITS_PER_NS};

use super::{SAMPLING, copy_header, publish, slot, state};
use crate::constants::enabled;
use crate::count::count_stat;
use crate::frame::Context;
use crate::maps::SAMPLE_TOKENS;
use crate::packet::Packet;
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

/// Publishes a dropped packet if its slot has a token left. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn sample_drop(context: *mut Context, packet: *mut Packet, origin: u64) -> u64 {
    // SAFETY: the caller's packet, or null in the verifier's eyes.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // SAFETY: a helper without arguments.
    let now = unsafe { bpf_ktime_get_ns() };
    if packet.staged != 0 || now >= until() {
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
        count_stat(packet, Stat::SamplesSuppressed);
        return 0;
    }
    let Some(state) = state() else { return 0 };
    (state.sample.time, state.sample.slot, state.sample.rate) = (now, slot, 0);
    copy_header(context, packet.length, &mut state.sample);
    if !publish(&mut state.sample, packet, origin) {
        count_stat(packet, Stat::SamplesLost);
    }
    0
}
