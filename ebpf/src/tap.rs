//! The packet tap: copies a packet's header and publishes it with its verdict. `flows` and `drops` choose the packets.

pub mod capture;
pub mod drops;
#[cfg(not(feature = "tc"))]
pub mod flows;

use sluice_abi::{NO_ENTRY, SAMPLE_BYTES, Sample, Sampling, TapState};

use crate::barrier::opaque;
use crate::constants::is_egress;
use crate::frame::{Context, Frame};
use crate::maps::{ENTRIES, SAMPLES, TAP};

/// The positions of the fields in a [`sluice_abi::sample_origin`]. The stage is in the lowest byte.
const VERDICT_SHIFT: u32 = 8;
const ENTRY_SHIFT: u32 = 16;
const SLOT_SHIFT: u32 = 32;

/// The settings of the tap, which all programs of the node share. For the loader, this global is an array map of one element.
#[unsafe(no_mangle)]
#[unsafe(link_section = ".data.sampling")]
static mut SAMPLING: Sampling = Sampling { until: 0, threshold: 0, interval: 0, burst: 0 };

#[inline(always)]
fn state() -> Option<&'static mut TapState> {
    // SAFETY: the element is this CPU's own while the program runs.
    TAP.get_ptr_mut(0).map(|state| unsafe { &mut *state })
}

/// Copies the first bytes of a frame of `length` bytes.
#[inline(always)]
fn copy_header(context: *mut Context, length: u32, sample: &mut Sample) {
    const { assert!(SAMPLE_BYTES.is_power_of_two()) };
    // The mask shows the verifier that the length is between 1 and the buffer's size.
    let last_index = opaque(length.min(SAMPLE_BYTES as u32) as u64 - 1) as u32;
    let captured = (last_index & (SAMPLE_BYTES as u32 - 1)) + 1;
    let is_copied = Frame::new(context).load_start(sample.bytes.as_mut_ptr(), captured);
    sample.captured = if is_copied { captured } else { 0 };
    sample.length = length;
}

/// Completes the sample and puts it into the ring. Returns false if the ring is full. Only the first sample in an
/// empty ring wakes the agent.
#[inline(always)]
fn publish(sample: &mut Sample, ingress: u32, origin: u64) -> bool {
    sample.ingress = ingress;
    sample.stage = origin as u8;
    sample.is_outgoing = is_egress().into();
    sample.verdict = (origin >> VERDICT_SHIFT) as u8 as u16;
    SAMPLES.output(&*sample, 0).is_ok()
}

/// Returns the slot that counted the packet, or `NO_SLOT`. `origin` is a [`sluice_abi::sample_origin`].
#[inline(always)]
fn slot(origin: u64) -> u32 {
    let entry = (origin >> ENTRY_SHIFT) as u16;
    if entry != NO_ENTRY { ENTRIES.get(entry as u32).slot as u32 } else { (origin >> SLOT_SHIFT) as u32 }
}
