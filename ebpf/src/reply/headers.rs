//! Builds the transport headers of replies.

use crate::ip_header::checksum;
use crate::packet::protocol;

pub const TCP_HEADER: u32 = 20;

/// A TCP segment without options or data.
pub struct EmptySegment {
    /// The source port is in the high half.
    pub ports: u32,
    pub sequence: u32,
    pub acknowledgment: u32,
    pub flags: u32,
}

impl EmptySegment {
    /// Returns the header in network byte order. `addresses` is the [`address_sum`].
    ///
    /// In generic mode and at tc, a reply inherits its packet's request for checksum offload. The NIC then expects the sum of the
    /// pseudo-header in the checksum field. The window is chosen so that this sum is also the final checksum, which makes the reply
    /// valid with and without offload.
    #[inline(always)]
    pub fn header(self, addresses: u64) -> [u32; 5] {
        let EmptySegment { ports, sequence, acknowledgment, flags } = self;
        let offset_and_flags = (TCP_HEADER / 4) << 28 | flags << 16;
        let pseudo_header = pseudo_header_sum(addresses, protocol::TCP, TCP_HEADER);
        let numbers = sequence as u64 + acknowledgment as u64;
        let window = checksum(2 * pseudo_header as u64 + ports as u64 + numbers + offset_and_flags as u64);
        [ports, sequence, acknowledgment, offset_and_flags | window, pseudo_header << 16].map(u32::to_be)
    }
}

/// Returns the folded sum of a pseudo-header, in host byte order. `addresses` is the [`address_sum`].
#[inline(always)]
pub fn pseudo_header_sum(addresses: u64, protocol: u32, length: u32) -> u32 {
    checksum(addresses + (protocol + length) as u64) ^ 0xffff
}

/// Adds both addresses for a checksum. The 0xffff of an IPv4-mapped address is zero in ones' complement, so one sum serves both families.
#[inline(always)]
pub fn address_sum(source: [u64; 2], destination: [u64; 2]) -> u64 {
    sum_of_halves(source[0])
        + sum_of_halves(source[1])
        + sum_of_halves(destination[0])
        + sum_of_halves(destination[1])
}

#[inline(always)]
pub fn sum_of_halves(word: u64) -> u64 {
    (word >> 32) + (word as u32 as u64)
}
