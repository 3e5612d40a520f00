//! Parses up to eight IPv6 extension headers (RFC 8200 section 4). The loop is a global function, so that its
//! branches do not multiply the verifier's paths.

use sluice_abi::{dimension, extension_headers, features, kind};

use crate::barrier::opaque;
use crate::constants::uses_any;
use crate::frame::{Access, Context, Frame, OFFSET_MASK};
use crate::packet::UNKNOWN_PROTOCOL;

const MAX_HEADERS: usize = 8;
/// The protocol numbers of the extension headers.
const HOP_BY_HOP: u32 = 0;
const ROUTING: u32 = 43;
const FRAGMENT: u32 = 44;
const AUTHENTICATION: u32 = 51;
const DESTINATION_OPTIONS: u32 = 60;
const MOBILITY: u32 = 135;
const HIP: u32 = 139;
const SHIM6: u32 = 140;
/// Covers the offset of the first extension header, and shows the verifier that it is small.
const FIRST_OFFSET_MASK: u32 = 0x7f;
/// Set in the result of [`walk`] if the parser cannot reach the end of the chain.
const BROKEN: u64 = 1 << 63;
/// The chain has more headers than the parser reads. `BROKEN` is also set.
const ENDLESS: u64 = 1 << 62;
const HEADERS_SHIFT: u32 = 40;

#[inline(always)]
pub fn is_extension(number: u32) -> bool {
    matches!(
        number,
        HOP_BY_HOP | ROUTING | FRAGMENT | AUTHENTICATION | DESTINATION_OPTIONS | MOBILITY | HIP | SHIM6
    )
}

/// The first four bytes of any extension header.
#[derive(Clone, Copy)]
#[repr(C, packed)]
struct Extension {
    next: u8,
    length: u8,
    /// Only in a fragment header: the offset and the more-fragments flag.
    offset_more: u16,
}

/// Walks the chain that begins with header `number` at `offset`; the packet ends at `end`.
///
/// The result is packed into one word. [`protocol`], [`offset`], [`fragment`], [`headers`], [`is_broken`] and [`is_endless`] read it.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn walk(context: *mut Context, offset: u32, end: u32, number: u32) -> u64 {
    let frame = Frame::new(context).by(Access::Helper);
    let mut offset = offset & FIRST_OFFSET_MASK;
    let mut number = number;
    let mut fragment = kind::WHOLE;
    // The verifier must not know any bit of the accumulator, or it walks the loop once for each combination of headers. That
    // exceeds the instruction limit of Linux 6.1.
    let zero = (opaque(end as u64) as u32) ^ end;
    let mut headers = zero;

    for _ in 0..MAX_HEADERS {
        if !is_extension(number) {
            return packed(number, offset, fragment) | packed_headers(headers);
        }
        let Some(header) = frame.read::<Extension>(offset as usize) else {
            return broken(fragment) | packed_headers(headers);
        };
        // The length field counts units of eight bytes behind the first one. In AH, it counts units of four bytes behind the first two.
        let length = match number {
            FRAGMENT => 8,
            AUTHENTICATION => (header.length as u32 + 2) * 4,
            _ => (header.length as u32 + 1) * 8,
        };
        if offset + length > end {
            return broken(fragment) | packed_headers(headers);
        }
        if uses_any(features::dimension(dimension::EXTENSION_HEADERS)) {
            headers |= bit(number) ^ zero;
        }
        if number == FRAGMENT {
            let field = u16::from_be(header.offset_more);
            let fragment_offset = field >> 3;
            let more_fragments = field & 1;
            match (fragment_offset, more_fragments) {
                // An atomic fragment (RFC 6946) is a complete packet.
                (0, 0) => {}
                (0, _) => fragment = kind::FIRST,
                (1, _) => return later(header.next, kind::LATER_TINY) | packed_headers(headers),
                _ => return later(header.next, kind::LATER) | packed_headers(headers),
            }
        }
        number = header.next as u32;
        offset += length;
    }

    let chain =
        if is_extension(number) { broken(fragment) | ENDLESS } else { packed(number, offset, fragment) };
    chain | packed_headers(headers)
}

#[inline(always)]
pub fn protocol(chain: u64) -> u32 {
    (chain & 0x1ff) as u32
}

#[inline(always)]
pub fn offset(chain: u64) -> u32 {
    (chain >> 16 & OFFSET_MASK as u64) as u32
}

#[inline(always)]
pub fn fragment(chain: u64) -> u32 {
    (chain >> 32 & 7) as u32
}

/// Returns the complete headers as bits of `extension_headers`, or 0 if the plan does not match on them.
#[inline(always)]
pub fn headers(chain: u64) -> u32 {
    (chain >> HEADERS_SHIFT) as u32 & 0xff
}

#[inline(always)]
fn packed_headers(headers: u32) -> u64 {
    (headers as u64) << HEADERS_SHIFT
}

#[inline(always)]
fn bit(number: u32) -> u32 {
    match number {
        HOP_BY_HOP => extension_headers::HOP_BY_HOP,
        ROUTING => extension_headers::ROUTING,
        FRAGMENT => extension_headers::FRAGMENT,
        AUTHENTICATION => extension_headers::AUTHENTICATION,
        DESTINATION_OPTIONS => extension_headers::DESTINATION_OPTIONS,
        MOBILITY => extension_headers::MOBILITY,
        HIP => extension_headers::HIP,
        _ => extension_headers::SHIM6,
    }
}

#[inline(always)]
pub fn is_broken(chain: u64) -> bool {
    chain & BROKEN != 0
}

#[inline(always)]
pub fn is_endless(chain: u64) -> bool {
    chain & ENDLESS != 0
}

/// Returns the result for a later fragment. Its protocol is unknown if the fragmented part begins with an
/// extension header.
#[inline(always)]
fn later(next: u8, fragment: u32) -> u64 {
    let number = if is_extension(next as u32) { UNKNOWN_PROTOCOL } else { next as u32 };
    packed(number, 0, fragment)
}

#[inline(always)]
fn broken(fragment: u32) -> u64 {
    packed(UNKNOWN_PROTOCOL, 0, fragment) | BROKEN
}

/// Packs the protocol into the low 16 bits, the offset into the next 16, and the kind of fragment above them.
#[inline(always)]
fn packed(number: u32, offset: u32, fragment: u32) -> u64 {
    number as u64 | (offset as u64) << 16 | (fragment as u64) << 32
}
