//! Builds outer headers as words in network byte order, and edits the inner header.

use sluice_abi::{Address, FIRST_GUE_SOURCE_PORT, GUE_PORT, Target, signal, target};

use crate::ip_header::{checksum, ipv4_with_ttl, ipv6_start_with_hop_limit, swapped};
use crate::packet::{ether_type, header_length, protocol};

pub const ETHERNET: usize = 14;
const UDP_HEADER: u32 = 8;
/// The first byte of an IPv4 header without options.
const PLAIN_IPV4: u32 = 0x45;
/// The flags field of IPv4 with "don't fragment", as the high half of a little-endian word.
const DONT_FRAGMENT: u32 = 0x40 << 16;

/// The properties of the inner packet that the outer headers depend on.
#[derive(Clone, Copy)]
pub struct Inner {
    pub is_v6: bool,
    /// Bytes of the inner IP packet.
    pub size: u32,
    /// DSCP and ECN. Both are copied to the outer header (RFC 6040, normal mode).
    pub class: u32,
    /// Bits of the flow's hash, by which routers and NICs spread the tunnel's flows.
    pub entropy: u32,
    pub signal: u32,
    /// See [`implied_sum`](super::inner_sum::implied_sum).
    pub sum: u32,
}

impl Inner {
    #[inline(always)]
    fn protocol(&self, target: &Target) -> u32 {
        match (target.flags & target::GUE != 0, self.is_v6) {
            (true, _) => protocol::UDP,
            (false, true) => protocol::IPV6,
            (false, false) => protocol::IPIP,
        }
    }

    /// Returns the outer IPv4 header. The packet is never fragmented, so its identification field is free for the signal (RFC 6864).
    #[inline(always)]
    pub fn ipv4(&self, target: &Target) -> [u32; 5] {
        ipv4_with_ttl(
            PLAIN_IPV4 | self.class << 8 | swapped(self.size + target.overhead()) << 16,
            swapped(self.signal) | DONT_FRAGMENT,
            signal::time_to_live(self.signal) | self.protocol(target) << 8,
            [words(&target.hop.source)[1], words(&target.address)[1]].map(|low| (low >> 32) as u32),
        )
    }

    #[inline(always)]
    pub fn ipv6(&self, target: &Target) -> [u64; 5] {
        let label = if self.signal == signal::NONE {
            self.entropy % signal::LABEL
        } else {
            signal::LABEL | signal::without_flag(self.signal)
        };
        let first = ipv6_start_with_hop_limit(
            self.class << 20 | label,
            self.size + target.overhead() - header_length::IPV6,
            self.protocol(target) << 8 | signal::hop_limit(self.signal),
        );
        let source = words(&target.hop.source);
        let destination = words(&target.address);
        [first, source[0], source[1], destination[0], destination[1]]
    }

    /// Returns the UDP header of GUE.
    ///
    /// The checksum follows from the inner packet's own, so it is right only if that one is. A NIC that confirms it therefore confirms
    /// the inner packet too. Without an inner checksum it is zero, which tunnels may use over IPv6 as well (RFC 6935).
    #[inline(always)]
    pub fn udp(&self, target: &Target) -> u64 {
        let source = FIRST_GUE_SOURCE_PORT as u32 | self.entropy & 0xffff;
        let ports = (swapped(source) | swapped(GUE_PORT as u32) << 16) as u64;
        let length = swapped(self.size + UDP_HEADER) as u64;
        let header = ports | length << 32;
        if self.sum == 0 {
            return header;
        }

        let halves = |word: u64| (word >> 32) + (word & 0xffff_ffff);
        let address = |[first, last]: [u64; 2]| {
            if target.flags & target::IPV6 == 0 { last >> 32 } else { halves(first) + halves(last) }
        };
        let pseudo_header = address(words(&target.hop.source))
            + address(words(&target.address))
            + swapped(protocol::UDP) as u64
            + length;
        match checksum(pseudo_header + ports + length + self.sum as u64) {
            // In UDP, 0 means that there is no checksum, so all ones stand for it (RFC 768).
            0 => header | 0xffff << 48,
            checksum => header | (checksum as u64) << 48,
        }
    }
}

/// Returns the MAC addresses of the outer frame as two numbers, because the compiler would copy an array byte by byte.
#[inline(always)]
pub fn macs(target: &Target) -> (u64, u32) {
    let macs = (&raw const target.hop).cast::<u8>().wrapping_add(size_of::<Address>());
    // SAFETY: both addresses follow the source address of the next hop.
    unsafe { (macs.cast::<u64>().read_unaligned(), macs.add(8).cast::<u32>().read_unaligned()) }
}

/// Returns an EtherType in network byte order.
#[inline(always)]
pub fn ether_type_of(is_v6: bool) -> u16 {
    let ether_type = if is_v6 { ether_type::IPV6 } else { ether_type::IPV4 };
    (ether_type as u16).to_be()
}

/// Decrements the TTL in the third word of an IPv4 header, and updates the checksum (RFC 1624).
#[inline(always)]
pub fn decrement_ttl(word: u32) -> u32 {
    let word = u32::from_be(word);
    let sum = (word & 0xffff) + 0x0100;
    let ttl_and_protocol = (word & !0xffff).wrapping_sub(1 << 24);
    let carry = (sum >= 0xffff) as u32;
    (ttl_and_protocol | (sum + carry) & 0xffff).to_be()
}

/// Returns the bytes of an address as two words.
#[inline(always)]
pub fn words(address: &Address) -> [u64; 2] {
    // SAFETY: both types are 16 plain bytes.
    unsafe { address.as_ptr().cast::<[u64; 2]>().read_unaligned() }
}
