//! Derives the one's complement sum of a whole IP packet from its headers, for the checksum of GUE.
//!
//! A TCP or UDP segment with a correct checksum adds up to the negative of its pseudo-header, and an IPv4 header adds up to zero.

use sluice_abi::{Target, target};

use crate::frame::Frame;
use crate::ip_header::{checksum, swapped};
use crate::packet::{header_length, protocol};

/// The first byte of an IPv4 header without options.
const PLAIN_IPV4: u32 = 0x45;
/// The flag More Fragments and the fragment offset, in the second word of an IPv4 header as a little-endian CPU reads it.
const FRAGMENT_BITS: u32 = 0xff3f_0000;

/// Returns the sum of the packet at offset `network`, in network byte order. Returns 0 if the tunnel needs no sum, or if the packet is
/// not plain TCP or UDP with a checksum. Call it after the last change to the packet.
#[inline(always)]
pub fn implied_sum(frame: Frame, network: usize, is_v6: bool, target: &Target) -> u32 {
    if target.flags & target::GUE == 0 {
        return 0;
    }
    let sum = if is_v6 { ipv6(frame, network) } else { ipv4(frame, network) };
    // Folding a sum above zero never gives zero.
    sum.map_or(0, |sum| checksum(sum) ^ 0xffff)
}

#[inline(always)]
fn ipv4(frame: Frame, network: usize) -> Option<u64> {
    let words = frame.header::<[u32; 7]>(network)?.cast::<u32>();
    // SAFETY: the header and two more words lie within the frame.
    let word = |number| unsafe { words.add(number).read_unaligned() };
    // The words are in network byte order. A plain header has no options, and is not that of a fragment.
    let is_plain = word(0) & 0xff == PLAIN_IPV4 && word(1) & FRAGMENT_BITS == 0;
    let protocol = word(2) >> 8 & 0xff;
    let payload_length = swapped(word(0) >> 16).wrapping_sub(header_length::IPV4);
    // An early return for other headers would compile to more instructions.
    let transport_sum = transport(protocol, payload_length, word(6)).filter(|_| is_plain)?;
    // Words 3 and 4 are the addresses.
    Some(transport_sum + !word(3) as u64 + !word(4) as u64)
}

/// The addresses are in both the header and the pseudo-header, so they cancel out.
#[inline(always)]
fn ipv6(frame: Frame, network: usize) -> Option<u64> {
    let words = frame.header::<[u32; 12]>(network)?.cast::<u32>();
    // SAFETY: the header and two more words lie within the frame.
    let word = |number| unsafe { words.add(number).read_unaligned() };
    let next_header = word(1) >> 16 & 0xff;
    let payload_length = swapped(word(1));
    let transport_sum = transport(next_header, payload_length, word(11))?;
    Some(transport_sum + word(0) as u64 + word(1) as u64)
}

/// Returns the negative of the pseudo-header's protocol and length. In UDP, the `second` word holds the length and the checksum.
#[inline(always)]
fn transport(number: u32, length: u32, second: u32) -> Option<u64> {
    let has_checksum = number == protocol::TCP
        || (number == protocol::UDP && second >> 16 != 0 && swapped(second) == length);
    has_checksum.then(|| !swapped(number) as u64 + !swapped(length) as u64)
}
