//! Evaluates the plan's payload patterns into a bitmask, and looks up its rows.

use core::ffi::c_void;

use aya_ebpf::helpers::generated::bpf_loop;
use sluice_abi::{
    MAX_PATTERNS, PATTERN_BYTES, PATTERNS_OF_GROUP, Pattern, PatternLayer, dimension::*, features, kind,
};

use super::Details;
use crate::barrier::opaque;
use crate::constants::{dimension, used, uses_any};
use crate::frame::{Context, Frame, OFFSET_MASK};
use crate::maps::{DIRECT, PATTERNS};
use crate::packet::{Packet, SPECIAL, protocol};

/// Offsets of the header length in 32-bit words. TCP uses the byte's upper four bits, and DCCP the whole
/// byte.
const TCP_LENGTH: u32 = 12;
const DCCP_LENGTH: u32 = 4;
/// The lengths of fixed headers, in bytes.
const UDP_HEADER: u32 = 8;
const SCTP_HEADER: u32 = 12;
const ICMP_HEADER: u32 = 8;
const MIN_DCCP_WORDS: u32 = 3;
/// The offset of a layer that the packet lacks.
const NO_LAYER: u32 = 0;

const CONTINUE: i64 = 0;
const STOP: i64 = 1;

#[inline(always)]
pub fn fill(row: &Details, frame: Frame, packet: &Packet) {
    if !uses_any(features::PAYLOADS) {
        return;
    }
    let matching = held(frame.context(), (&raw const *packet).cast_mut());
    let later_offset = if packet.is_later_fragment() { PAYLOAD_LATER } else { 0 };
    macro_rules! group {
        ($($group:literal)*) => { $(
            if used::<{ PAYLOADS + $group }>() {
                let bits = matching >> ($group * PATTERNS_OF_GROUP) & (PAYLOAD_LATER - 1);
                row.and(*DIRECT.get(payload_group($group) + later_offset + bits));
            }
        )* };
    }
    const { assert!(PAYLOAD_GROUPS == 4) };
    group!(0 1 2 3);
}

/// Returns a bitmask of the matching patterns. This is a global function, so that its branches do not
/// multiply the verifier's paths.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn held(context: *mut Context, packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    if !uses_any(features::PAYLOADS) {
        return 0;
    }
    let frame = Frame::new(context);
    let has_ip = packet.family != kind::FAMILY_NONE;
    let network = packet.network as u64;
    let length = packet.length as u64;
    // The verifier must not know the initial value, or it would track every value of the accumulator.
    let zero = opaque(length) ^ length;
    let mut walk = Walk {
        context,
        starts: [zero, network, transport(packet).into(), payload(frame, packet).into()],
        length,
        end: if has_ip { packet.end.into() } else { length },
        matching: zero,
    };
    // SAFETY: the callback's argument is the walk.
    unsafe { bpf_loop(dimension::<PAYLOADS>().intervals, step as *mut c_void, (&raw mut walk).cast(), 0) };
    walk.matching as u32
}

#[repr(C)]
struct Walk {
    context: *mut Context,
    /// The offset of each layer, or `NO_LAYER` if the packet lacks it. The first layer always exists.
    starts: [u64; 4],
    /// Length of the frame.
    length: u64,
    /// End offset of the IP packet.
    end: u64,
    /// A bit for each pattern that matches.
    matching: u64,
}

/// Evaluates one pattern.
unsafe extern "C" fn step(number: u64, walk: *mut Walk) -> i64 {
    // SAFETY: `held` passes its walk.
    let walk = unsafe { &mut *walk };
    if number >= MAX_PATTERNS as u64 {
        return STOP;
    }
    let Some(pattern) = PATTERNS.get(number as u32) else { return STOP };

    let [frame, network, transport, payload] = walk.starts;
    let is_frame = pattern.layer == PatternLayer::L2 as u32;
    let start = if is_frame {
        frame
    } else if pattern.layer == PatternLayer::L3 as u32 {
        network
    } else if pattern.layer == PatternLayer::L4 as u32 {
        transport
    } else {
        payload
    };

    let end = if is_frame { walk.length } else { walk.end };
    let offset = start + pattern.offset as u64;
    if (!is_frame && start == NO_LAYER.into()) || offset + pattern.length as u64 > end {
        return CONTINUE;
    }
    if matches_pattern(Frame::new(walk.context), pattern, offset as u32) {
        walk.matching |= 1 << number;
    }
    CONTINUE
}

#[inline(always)]
fn matches_pattern(frame: Frame, pattern: &Pattern, offset: u32) -> bool {
    const { assert!(PATTERN_BYTES == 16) };
    // The barrier keeps the compiler from calling `memset`.
    let mut bytes = [opaque(0); 2];
    // The mask shows the verifier that the length is between 1 and `PATTERN_BYTES`.
    let length = (opaque(pattern.length as u64 - 1) & (PATTERN_BYTES as u64 - 1)) as u32 + 1;
    if !frame.load(offset, (&raw mut bytes).cast(), length) {
        return false;
    }
    let differences = |word: usize| (bytes[word] & pattern.mask[word]) ^ pattern.value[word];
    differences(0) | differences(1) == 0
}

/// Returns the offset of the upper-layer header.
#[inline(always)]
fn transport(packet: &Packet) -> u32 {
    if packet.is_later_fragment() { NO_LAYER } else { packet.transport }
}

/// Returns the offset of the upper-layer payload, or `NO_LAYER` if the header is incomplete.
#[inline(always)]
fn payload(frame: Frame, packet: &Packet) -> u32 {
    let start = transport(packet);
    if start == NO_LAYER || packet.fragment == kind::FIRST_TINY {
        return NO_LAYER;
    }
    let is_v6 = packet.family == kind::FAMILY_V6;
    // The parsed field has the bit `SPECIAL` if the parser could not read the header.
    let (parsed_field, header_length) = match packet.protocol {
        protocol::TCP => (packet.tcp_flags, (read_byte(frame, start + TCP_LENGTH) >> 4) * 4),
        protocol::UDP | protocol::UDP_LITE => (packet.source_port, UDP_HEADER),
        protocol::SCTP => (packet.source_port, SCTP_HEADER),
        protocol::DCCP => (packet.source_port, dccp_header_length(read_byte(frame, start + DCCP_LENGTH))),
        protocol::ICMP if !is_v6 => (packet.icmp, ICMP_HEADER),
        protocol::ICMPV6 if is_v6 => (packet.icmp, ICMP_HEADER),
        _ => (0, 0),
    };
    if parsed_field & SPECIAL != 0 || header_length == INVALID_LENGTH {
        NO_LAYER
    } else {
        start + header_length
    }
}

/// Marks a header that declares less than its minimum length.
const INVALID_LENGTH: u32 = u32::MAX;

#[inline(always)]
fn dccp_header_length(words: u32) -> u32 {
    if words < MIN_DCCP_WORDS { INVALID_LENGTH } else { words * 4 }
}

/// Returns 0 beyond the frame's end. Reads two bytes, because the verifier does not accept a bounds check for a single byte.
#[inline(always)]
fn read_byte(frame: Frame, offset: u32) -> u32 {
    frame.read::<[u8; 2]>(offset as usize & OFFSET_MASK).map_or(0, |[byte, _]| byte as u32)
}
