//! The flow sampler, which takes one in N packets. It chooses by the CPU's packet counter, so it needs no state of its own.
//!
//! A packet is chosen if the hash of that counter is below a threshold. The threshold's lowest bits, `SamplingRate::THINNING`, say how
//! many times it is halved for a dropped packet. Whenever the program lowers the threshold itself, it clears those bits.

use core::ptr::read_volatile;

use aya_ebpf::bindings::xdp_action::XDP_DROP;
use sluice_abi::{Feature, SamplingRate, Stat, sampling_hash};

use super::{SAMPLING, VERDICT_SHIFT, copy_header, publish, slot, state};
use crate::constants::enabled;
use crate::flow_table::wanted::sampled_flow;
use crate::frame::{Context, Frame};
use crate::maps::STATISTICS;
use crate::packet::Packet;
use crate::scratch;

/// If a CPU chooses `BURST` packets faster than `BURST_PER_SECOND`, the node samples four times less, until the agent sets the rate again.
const BURST: u64 = 128;
const BURST_PER_SECOND: u64 = 64_000;
/// At one in this many packets, the samples cost little beside the other packets.
const CHEAP_RATE: u64 = 200;
const CHEAP_THRESHOLD: u64 = u64::MAX / CHEAP_RATE;
const BURST_SLOWDOWN: u64 = 4;

#[inline(always)]
fn threshold() -> u64 {
    // SAFETY: an aligned word, which user space and other CPUs write.
    unsafe { read_volatile(&raw const SAMPLING.threshold) }
}

/// Whether the packet, which has not been counted yet, is to be sampled.
#[inline(always)]
pub fn is_chosen() -> bool {
    enabled(Feature::Sampling) && STATISTICS.get(Stat::SamplePool as u32).is_some_and(|pool| chooses(*pool))
}

/// Whether the packet that follows this many others on its CPU is to be sampled.
#[inline(always)]
pub fn chooses(packets: u64) -> bool {
    enabled(Feature::Sampling) && sampling_hash(packets) < threshold()
}

/// Like [`is_chosen`], for a packet that has been counted.
#[inline(always)]
pub fn was_chosen() -> bool {
    was_below(threshold())
}

/// Whether the agent gets the packet's sample even if the packet is dropped.
#[inline(always)]
pub fn is_sampled_if_dropped() -> bool {
    was_below(threshold() >> (threshold() & SamplingRate::THINNING))
}

/// Whether the sampling hash of the packet that was counted last is below the threshold.
#[inline(always)]
fn was_below(threshold: u64) -> bool {
    STATISTICS
        .get(Stat::SamplePool as u32)
        .is_some_and(|pool| sampling_hash(pool.wrapping_sub(1)) < threshold)
}

/// Copies the header of a chosen packet before any stage can rewrite it. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn begin_flow_sample(context: *mut Context) -> u64 {
    let Some(state) = state() else { return 0 };
    let rate = u64::MAX.checked_div(threshold()).unwrap_or(1);
    state.sample.rate = rate.min(u32::MAX as u64) as u32;
    copy_header(context, Frame::new(context).length(), &mut state.sample);
    0
}

/// Publishes that header with the packet's verdict and flow, unless it is a dropped packet that is thinned out. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn finish_flow_sample(packet: *mut Packet, origin: u64) -> u64 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    if packet.test_run != 0 {
        return 0;
    }

    let is_dropped = (origin >> VERDICT_SHIFT) as u8 == XDP_DROP as u8;
    let thinning = if is_dropped { threshold() & SamplingRate::THINNING } else { 0 };
    if thinning != 0 {
        let Some(state) = state() else { return 0 };
        if !was_below(threshold() >> thinning) {
            return 0;
        }
        // The sample stands for correspondingly more packets.
        state.sample.rate = ((state.sample.rate as u64) << thinning).min(u32::MAX as u64) as u32;
    }

    let flow = if enabled(Feature::FlowTable) { sampled_flow(packet) } else { 0 };
    let Some(state) = state() else { return 0 };
    // A flow sample carries its flow in the field for the time.
    state.sample.time = flow;
    state.sample.slot = slot(origin);
    if !publish(&mut state.sample, packet.ingress, origin) {
        // The ring is full, so the node halves its sampling rate.
        state.lost += 1;
        // SAFETY: an aligned word. A lost update costs one more lost sample at most.
        unsafe { (&raw mut SAMPLING.threshold).write_volatile(threshold() / 2 & !SamplingRate::THINNING) };
    }
    0
}

/// Bounds the cost of a burst at a quiet node, which samples every packet. Call it after [`finish_flow_sample`]. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn limit_sampling() -> u64 {
    let Some(burst_meter) = scratch::sampled() else { return 0 };
    let threshold = threshold();
    // The agent thins dropped packets only once it knows their rate.
    let is_costly = threshold > CHEAP_THRESHOLD && threshold & SamplingRate::THINNING == 0;
    // SAFETY: the element is this CPU's own while the program runs, and the threshold is an aligned word.
    unsafe {
        if is_costly && (*burst_meter).count_event::<BURST, BURST_PER_SECOND>() {
            (&raw mut SAMPLING.threshold)
                .write_volatile(threshold / BURST_SLOWDOWN & !SamplingRate::THINNING);
        }
    }
    0
}
