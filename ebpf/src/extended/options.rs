//! IPv4 options (RFC 791) and IPv6 extension headers.

use core::ffi::c_void;

use aya_ebpf::helpers::generated::bpf_loop;
use sluice_abi::{ABSENT, dimension::*, features, ip_options, kind};

use super::Details;
use crate::barrier::opaque;
use crate::classify::special;
use crate::constants::{used, uses_any};
use crate::frame::{Context, Frame, NETWORK_MASK};
use crate::maps::DIRECT;
use crate::packet::Packet;
use crate::parse::extensions;

const IPV4_HEADER: u32 = 20;
const IPV6_HEADER: u32 = 40;
const NEXT_HEADER: usize = 6;
/// Maximum number of options: a header has up to 40 bytes of them, and an option can be a single byte.
const MAX_OPTIONS: u32 = 40;
/// Covers every option offset: 22 bytes of Ethernet and tags, plus 60 of IPv4.
const OPTION_OFFSET_MASK: u64 = 0x7f;
const END: u8 = 0;
const NO_OPERATION: u8 = 1;

const CONTINUE: i64 = 0;
const STOP: i64 = 1;

#[inline(always)]
pub fn fill(row: &Details, frame: Frame, packet: &Packet) {
    if used::<IP_OPTIONS>() {
        row.and(if packet.family == kind::FAMILY_V4 {
            *DIRECT.get(DIRECT_IP_OPTIONS + options(frame.context(), packet.network, packet.transport))
        } else {
            special::<IP_OPTIONS>(packet, ABSENT)
        });
    }
    if used::<EXTENSION_HEADERS>() {
        row.and(if packet.family == kind::FAMILY_V6 {
            *DIRECT.get(DIRECT_EXTENSION_HEADERS + headers(frame, packet))
        } else {
            special::<EXTENSION_HEADERS>(packet, ABSENT)
        });
    }
}

/// Returns the `ip_options` value of the header between the two offsets. This is a global function, so that
/// its branches do not multiply the verifier's paths.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn options(context: *mut Context, start: u32, end: u32) -> u32 {
    if !uses_any(features::dimension(IP_OPTIONS)) || start + IPV4_HEADER >= end {
        return ip_options::NONE;
    }

    let start = start as u64;
    // The verifier must not know the initial value, or it would track every value of the accumulator.
    let zero = opaque(start) ^ start;
    let mut walk = Walk { context, offset: start + IPV4_HEADER as u64, end: end as u64, option_bits: zero };
    // SAFETY: the callback's argument is the walk.
    unsafe { bpf_loop(MAX_OPTIONS, step as *mut c_void, (&raw mut walk).cast(), 0) };
    ip_options::PRESENT + (walk.option_bits as u32 & 0xff)
}

#[repr(C)]
struct Walk {
    context: *mut Context,
    offset: u64,
    end: u64,
    /// Bits of `ip_options`.
    option_bits: u64,
}

/// Reads one option. A malformed option is recorded and ends the loop.
unsafe extern "C" fn step(_number: u64, walk: *mut Walk) -> i64 {
    // SAFETY: `options` passes its walk.
    let walk = unsafe { &mut *walk };
    let frame = Frame::new(walk.context);
    if walk.offset >= walk.end {
        return STOP;
    }
    let offset = walk.offset & OPTION_OFFSET_MASK;
    // Also read the preceding byte, because the verifier does not accept a bounds check for a single byte. The
    // barrier keeps the compiler from applying the `- 1` after the check.
    let Some([_, kind]) = frame.read::<[u8; 2]>((opaque(offset - 1) & OPTION_OFFSET_MASK) as usize) else {
        return STOP;
    };
    match kind {
        END => return STOP,
        NO_OPERATION => {
            walk.offset = offset + 1;
            return CONTINUE;
        }
        _ => walk.option_bits |= bit(kind) as u64,
    }
    let Some([_, length]) = frame.read::<[u8; 2]>(offset as usize) else { return STOP };
    // The length includes the two bytes of the type and the length.
    if length < 2 || offset + 1 >= walk.end {
        return STOP;
    }
    walk.offset = offset + length as u64;
    CONTINUE
}

/// Returns the bit of an option. The numbers are the types in IANA's "IP Option Numbers".
#[inline(always)]
fn bit(kind: u8) -> u32 {
    match kind {
        7 => ip_options::RECORD_ROUTE,
        68 => ip_options::TIMESTAMP,
        130 => ip_options::SECURITY,
        131 => ip_options::LSRR,
        136 => ip_options::STREAM_ID,
        137 => ip_options::SSRR,
        148 => ip_options::ROUTER_ALERT,
        _ => ip_options::OTHER,
    }
}

/// Returns the bits of `extension_headers`. It walks the headers again, because the parser stores only the end of the chain.
#[inline(always)]
fn headers(frame: Frame, packet: &Packet) -> u32 {
    let network = packet.network & NETWORK_MASK as u32;
    let Some(start) = frame.read::<[u8; NEXT_HEADER + 1]>(network as usize) else { return 0 };
    let first = start[NEXT_HEADER] as u32;
    if !extensions::is_extension(first) {
        return 0;
    }
    extensions::headers(extensions::walk(frame.context(), network + IPV6_HEADER, packet.end, first))
}
