//! Payload matches, which compare bytes at fixed offsets.
//!
//! The program evaluates each distinct pattern once per packet and stores the result as one bit of a word.
//! Each of the four groups of eight bits is a directly indexed dimension.

/// Maximum number of distinct patterns on one node.
pub const MAX_PATTERNS: usize = 32;
/// Maximum length of a pattern in bytes.
pub const PATTERN_BYTES: usize = 16;
/// Bits of one of the `dimension::PAYLOADS` dimensions.
pub const PATTERNS_OF_GROUP: usize = 8;

/// Matches if the masked bytes at the offset equal the value. A pattern that extends past the packet's end
/// does not match.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Pattern {
    /// In memory order, without bits outside `mask`. Both fields are zero after `length` bytes.
    pub value: [u64; 2],
    pub mask: [u64; 2],
    /// Bytes from the start of the layer.
    pub offset: u32,
    /// A [`PatternLayer`] as a number.
    pub layer: u32,
    /// `1..=PATTERN_BYTES`.
    pub length: u32,
    pub reserved: u32,
}

#[repr(u32)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatternLayer {
    /// Starts at the Ethernet header.
    L2 = 0,
    /// Starts after the VLAN tags.
    L3 = 1,
    /// Starts after the IP and extension headers. Later fragments have neither this layer nor `Payload`.
    L4 = 2,
    /// Starts after the TCP, UDP, UDP-Lite, SCTP, DCCP or ICMP header. For other protocols it equals `L4`.
    Payload = 3,
}
