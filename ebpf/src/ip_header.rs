//! Builds IP headers as words in network byte order, and computes Internet checksums.

const HOP_LIMIT: u32 = 64;

/// Completes an IPv4 header from its first two words.
#[inline(always)]
pub fn ipv4(first: u32, second: u32, protocol: u32, addresses: [u32; 2]) -> [u32; 5] {
    ipv4_with_ttl(first, second, HOP_LIMIT | protocol << 8, addresses)
}

/// Completes an IPv4 header with its checksum. `third` has the TTL and the protocol.
#[inline(always)]
pub fn ipv4_with_ttl(first: u32, second: u32, third: u32, [source, destination]: [u32; 2]) -> [u32; 5] {
    let sum = first as u64 + second as u64 + third as u64 + source as u64 + destination as u64;
    [first, second, third | checksum(sum) << 16, source, destination]
}

/// Returns the first eight bytes of an IPv6 header.
#[inline(always)]
pub fn ipv6_start(class_and_label: u32, payload: u32, next_header: u32) -> u64 {
    ipv6_start_with_hop_limit(class_and_label, payload, next_header << 8 | HOP_LIMIT)
}

/// `last` has the next header and the hop limit.
#[inline(always)]
pub fn ipv6_start_with_hop_limit(class_and_label: u32, payload: u32, last: u32) -> u64 {
    let high = (6 << 28 | class_and_label) as u64;
    (high << 32 | (payload << 16 | last) as u64).to_be()
}

/// Folds a sum of words into an Internet checksum (RFC 1071), in the byte order of the words.
#[inline(always)]
pub fn checksum(sum: u64) -> u32 {
    let sum = (sum & 0xffff) + (sum >> 16);
    let sum = (sum & 0xffff) + (sum >> 16);
    !(sum + (sum >> 16)) as u32 & 0xffff
}

/// Swaps the bytes of a 16-bit number.
#[inline(always)]
pub fn swapped(number: u32) -> u32 {
    const { assert!(cfg!(target_endian = "little")) };
    (number as u16).to_be() as u32
}
