//! Packet capture. The loader removes this code from every program that is not loaded for a capture.
//!
//! [`begin_capture`] copies a matching packet before any stage can rewrite it, and [`finish_capture`] publishes the copy with its
//! verdict. The state between the two is in a map, because the entry function's stack frame has no room.

use core::ptr::read_volatile;

use aya_ebpf::bindings::BPF_RB_NO_WAKEUP;
use aya_ebpf::btf_maps::{Array, PerCpuArray, RingBuf};
use aya_ebpf::helpers::generated::{bpf_ktime_get_coarse_ns, bpf_ktime_get_ns};
use aya_ebpf::macros::btf_map;
use sluice_abi::{
    CAPTURE_RING, CAPTURE_SLOT_WORDS, CaptureSettings, CapturedHeader, Feature, FullAt, MAX_SNAP_LENGTH,
    NO_SLOT, capture_count, capture_hook, sample_origin,
};

use super::{VERDICT_SHIFT, slot};
use crate::barrier::opaque;
use crate::constants::enabled;
use crate::frame::{Context, Frame, LOOPBACK, interface};
use crate::token_bucket;

/// Attempts to take a token while other CPUs take some too.
const TRIES: u32 = 4;

/// Values of [`Pending::step`].
const IDLE: u32 = 0;
const COPIED: u32 = 1;
/// The packet matches, but the capture's rate was used up, so it was not copied.
const OVER_RATE: u32 = 2;

/// The packet that this CPU is working on. An element of the ring is `header` and `captured` of the `bytes`.
#[repr(C)]
struct Pending {
    step: u32,
    captured: u32,
    /// The coarse time at which the packet arrived.
    now: u64,
    header: CapturedHeader,
    bytes: [u8; MAX_SNAP_LENGTH as usize],
}

#[unsafe(no_mangle)]
#[unsafe(link_section = ".data.capture")]
static mut CAPTURE: CaptureSettings = CaptureSettings::OFF;

#[btf_map]
static CAPTURED: RingBuf<CapturedHeader, { CAPTURE_RING as usize }> = RingBuf::new();
#[btf_map]
static CAPTURE_PENDING: PerCpuArray<Pending, 1> = PerCpuArray::new();
#[btf_map]
static CAPTURE_COUNTS: PerCpuArray<u64, { capture_count::COUNT as usize }> = PerCpuArray::new();
#[btf_map]
static CAPTURE_TOKENS: Array<FullAt, 1> = Array::new();

macro_rules! setting {
    ($($field:tt)+) => {
        // SAFETY: an aligned number, which user space writes.
        unsafe { read_volatile(&raw const CAPTURE.$($field)+) }
    };
}

/// Returns 0 unless the capture is on and its expression matches. The generated fast path calls this too. It reads no clock:
/// [`begin_capture`] ends an expired capture at the next packet that leaves the fast path.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn is_captured(context: *mut Context) -> u64 {
    if setting!(until) == 0 || interface(context) == LOOPBACK {
        return 0;
    }
    let frame = Frame::new(context);
    let length = frame.length();
    if frame.first_length() == length {
        capture_expression(context, 0, 0, 0, length.into())
    } else {
        capture_split_expression(context, 0, 0, 0, length.into())
    }
}

/// Copies the packet if the capture's expression matches it. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn begin_capture(context: *mut Context) -> u64 {
    let until = setting!(until);
    if until == 0 {
        return 0;
    }
    let now = coarse_time();
    if now >= until {
        // SAFETY: an aligned word. If this overwrites a renewal, the next renewal repairs it.
        unsafe { (&raw mut CAPTURE.until).write_volatile(0) };
        return 0;
    }
    if is_captured(context) == 0 {
        return 0;
    }

    let (Some(pending), Some(bucket)) = (pending(), CAPTURE_TOKENS.get_ptr_mut(0)) else { return 0 };
    // SAFETY: an aligned word of the map.
    let full_at = unsafe { bucket.read_volatile() };
    if full_at + setting!(interval) > now + setting!(burst) {
        pending.step = OVER_RATE;
        return 0;
    }
    let frame = Frame::new(context);
    let length = frame.length();
    let captured = within_buffer(length.min(setting!(snap_length)));
    if frame.load_start(pending.bytes.as_mut_ptr(), captured) {
        pending.step = COPIED;
        pending.captured = captured;
        pending.now = now;
        pending.header.length = length;
        pending.header.interface = interface(context);
    } else {
        count(capture_count::LOST);
    }
    0
}

/// Publishes the pending packet if the capture selects its verdict and one of its slots. `audited` is the entry in Audit mode that
/// would have dropped the packet, or `u16::MAX`. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn finish_capture(origin: u64, audited: u32) -> u64 {
    let Some(pending) = pending().filter(|pending| pending.step != IDLE) else { return 0 };
    let step = core::mem::replace(&mut pending.step, IDLE);
    let verdict = (origin >> VERDICT_SHIFT) as u8;
    let captures_verdict = setting!(verdicts) as u32 >> (verdict & 15) & 1 != 0;
    if !captures_verdict {
        return 0;
    }

    pending.header.slot = slot(origin);
    pending.header.audited_slot = slot(sample_origin(0, 0, audited as u16, NO_SLOT));
    if !is_selected(pending.header.slot) && !is_selected(pending.header.audited_slot) {
        return 0;
    }

    let Some(bucket) = CAPTURE_TOKENS.get_ptr_mut(0) else { return 0 };
    if step != COPIED
        || !token_bucket::take::<TRIES>(bucket, setting!(burst), setting!(interval), pending.now)
    {
        count(capture_count::SUPPRESSED);
        return 0;
    }

    let header = &mut pending.header;
    // SAFETY: a helper without arguments.
    header.time = unsafe { bpf_ktime_get_ns() };
    header.stage = origin as u8;
    header.verdict = verdict;
    header.hook = hook();

    let size = size_of::<CapturedHeader>() + within_buffer(pending.captured) as usize;
    let start = (&raw const *pending).cast::<u8>().wrapping_add(core::mem::offset_of!(Pending, header));
    // SAFETY: the bytes follow the header directly, and `size` does not reach beyond them.
    let element = unsafe { core::slice::from_raw_parts(start, size) };
    if CAPTURED.output_untyped::<[u8]>(element, BPF_RB_NO_WAKEUP as u64).is_err() {
        count(capture_count::LOST);
    }
    0
}

/// A placeholder for the expression on a frame in one buffer. The agent replaces it with a match program. The body uses every
/// argument, so that the compiler passes them all.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn capture_expression(
    context: *mut Context,
    network: u64,
    transport: u64,
    end: u64,
    length: u64,
) -> u64 {
    opaque(interface(context) as u64 | network | transport | end | length)
}

/// The same for a frame in several buffers. The body differs, so that the compiler does not merge the two.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn capture_split_expression(
    context: *mut Context,
    network: u64,
    transport: u64,
    end: u64,
    length: u64,
) -> u64 {
    opaque(interface(context) as u64 & network & transport & end & length)
}

/// Whether the capture takes the packets of this counter slot.
#[inline(always)]
fn is_selected(slot: u32) -> bool {
    let word = opaque(slot as u64 / 64) as usize;
    if setting!(has_slots) == 0 {
        return true;
    }
    word < CAPTURE_SLOT_WORDS && setting!(slots[word]) >> (slot % 64) & 1 == 1
}

/// Returns a valid length unchanged. The mask shows the verifier that it is between 1 and the buffer's size.
#[inline(always)]
fn within_buffer(length: u32) -> u32 {
    const { assert!(MAX_SNAP_LENGTH.is_power_of_two()) };
    (opaque((length as u64).wrapping_sub(1)) as u32 & (MAX_SNAP_LENGTH - 1)) + 1
}

#[inline(always)]
fn hook() -> u8 {
    if cfg!(not(feature = "tc")) {
        capture_hook::XDP
    } else if enabled(Feature::Egress) {
        capture_hook::TC_EGRESS
    } else {
        capture_hook::TC_INGRESS
    }
}

#[inline(always)]
fn pending() -> Option<&'static mut Pending> {
    // SAFETY: the element is this CPU's own while the program runs.
    CAPTURE_PENDING.get_ptr_mut(0).map(|pending| unsafe { &mut *pending })
}

#[inline(always)]
fn count(counter: u32) {
    if let Some(counter) = CAPTURE_COUNTS.get_ptr_mut(counter) {
        // SAFETY: the element is this CPU's own while the program runs.
        unsafe { *counter += 1 };
    }
}

#[inline(always)]
fn coarse_time() -> u64 {
    // SAFETY: a helper without arguments.
    unsafe { bpf_ktime_get_coarse_ns() }
}
