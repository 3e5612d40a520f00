//! The index of the [armed rules](crate::ArmedRules). `docs/design/standby.md` explains its use.
//!
//! Each rule has one bit, and a lower bit wins. A table gives, for a single byte of the packet, the rules that cannot match. An index of
//! zeros therefore excludes no rule, and every packet then needs a search of the table.

use crate::standby::MAX_ARMED;

/// The rules that each value of a byte excludes.
pub type Excluded = [u64; 256];
/// One bit for each 16-bit number.
pub type Bitmap = [u64; 1024];

/// The one value of the map `ARMED_INDEX`. Arrays of two have IPv4 first.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct ArmedIndex {
    /// The index is valid until this time, in nanoseconds of CLOCK_MONOTONIC.
    pub until: u64,
    /// When the program last compared `until` with the clock, and whether the flow table was complete then.
    pub checked_at: u64,
    pub has_all_flows: u64,
    /// Not 0 if no rule challenges SYNs, so that no RST is an answer.
    pub ignores_resets: u32,
    /// The [flags](crate::armed_flags) that any rule has.
    pub flags: u32,
    /// By the low byte of the destination port.
    pub by_udp_port: [Excluded; 2],
    pub by_tcp_port: [Excluded; 2],
    /// For later fragments of IPv4.
    pub by_fragment_protocol: Excluded,
    /// By the last byte of the destination address.
    pub by_address: Excluded,
    /// By the low byte of the source port.
    pub by_source_port: Excluded,
    pub by_tcp_flags: Excluded,
    /// Each is at the [`position`] of its bit.
    pub rules: [IndexedRule; MAX_ARMED],
    pub open_ports: Bitmap,
    /// The [networks](network) in which any rule exempts a source.
    pub exempt_networks: [Bitmap; 2],
}

/// Fields without a comment are those of an [`ArmedRule`](crate::ArmedRule).
#[repr(C)]
#[derive(Clone, Copy, Debug, Default)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct IndexedRule {
    pub destination: [u64; 2],
    pub destination_mask: [u64; 2],
    pub interfaces: u64,
    /// The low half of the signature and of its mask.
    pub ports: u32,
    pub ports_mask: u32,
    /// The [`flow_request`](crate::flow_request) flags of the rule's lookup.
    pub request: u32,
    /// The [`step`] for an unwanted packet, with the counter slot above it.
    pub unwanted: u32,
    /// The step for any other packet that matches.
    pub wanted: u8,
    /// One more than the rule's position in the table. It is 0 if the rule may not match after all.
    pub number: u8,
    pub flags: u16,
    /// The rule passes the IP packets whose length is at least the first and below the second.
    pub passed_lengths: [u16; 2],
}

/// The next action of the fast path for a packet.
pub mod step {
    pub const DEFER: u32 = 0;
    pub const PASS: u32 = 1;
    pub const DROP: u32 = 2;
    /// Challenge the SYN, or truncate the query.
    pub const REPLY: u32 = 3;
    pub const MASK: u32 = 3;
    pub const SLOT_SHIFT: u32 = 2;
}

/// Maps each of the 64 single bits to another number below 64, by a de Bruijn sequence.
#[inline(always)]
pub const fn position(bit: u64) -> usize {
    // The highest six bits of the product differ for each bit.
    (bit.wrapping_mul(0x03f7_9d71_b4cb_0a89) >> 58) as usize
}

/// Returns the number of an IPv4 /16, or a hash of an IPv6 /32. `start` has the first 32 bits of the address.
#[inline(always)]
pub const fn network(is_v6: bool, start: u32) -> u16 {
    // IPv4 uses the first 16 bits. IPv6 uses the XOR of the first 16 bits and the next 16.
    let folded_in = if is_v6 { start } else { 0 };
    (start >> 16 ^ folded_in) as u16
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_bit_has_its_own_position() {
        assert_eq!((0..64).fold(0, |seen, bit| seen | 1 << super::position(1 << bit)), u64::MAX);
    }
}
