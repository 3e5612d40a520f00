//! Derives the cookie and the table entries of a SYN, or of the RST that answers its challenge.

use aya_ebpf::bindings::xdp_md;
use sluice_abi::{SipHash, proof};

use crate::clock::jiffies_ns;
use crate::constants::{limit_seed, multiplier};
use crate::fields::Fields;
use crate::frame::{Frame, OFFSET_MASK};
use crate::hash::{address_hash, mix, sum_of_words};
use crate::packet::Packet;
use crate::reply::limits::NetworkBucket;
use crate::retry::{Attempt, Service, fold};

pub const SYN: u32 = 0x02;
pub const RST: u32 = 0x04;
pub const ACK: u32 = 0x10;
/// A cookie is valid in its period of 2^36 ns, about a minute, and in the next.
const PERIOD_SHIFT: u32 = 36;
/// A cookie hashes the sum of the addresses, the destination port and the period.
const COOKIE_INPUT_BYTES: u8 = 8 + 2 + 4;
/// The offset of the sequence number in a TCP header.
const TCP_SEQUENCE: usize = 4;

/// A source's word in [`proof::WAITED`].
pub struct WaitedWord {
    pub index: u32,
    /// The word has this value if the source got in by a retransmission.
    pub hash: u64,
}

/// The addresses and ports of a packet. The addresses are encoded as in a [`Packet`].
#[derive(Clone, Copy)]
pub struct Segment {
    pub is_v6: bool,
    pub source: [u64; 2],
    pub destination: [u64; 2],
    /// The source port is in the high half.
    pub ports: u32,
}

impl Segment {
    #[inline(always)]
    pub fn of(fields: impl Fields) -> Segment {
        let packet = fields.packet();
        Segment {
            is_v6: packet.is_v6(),
            source: packet.source,
            destination: packet.destination,
            ports: fields.ports(),
        }
    }

    /// Returns the number that a challenge acknowledges, and that the client's RST repeats.
    #[inline(always)]
    pub fn cookie(&self, period: u32) -> u32 {
        cookie(self.address_sum(), self.ports, period)
    }

    /// Whether a RST with this sequence number answers a challenge.
    #[inline(always)]
    pub fn is_answer(&self, sequence: u32) -> bool {
        is_cookie(self.address_sum(), self.ports, sequence) != 0
    }

    /// A keyed sum reduces both addresses to one word, which saves two rounds of the cookie's hash.
    #[inline(always)]
    fn address_sum(&self) -> u64 {
        sum_of_words(self.source) ^ sum_of_words(self.destination).rotate_left(32)
    }

    /// Returns the SYN as an attempt for the retry test.
    ///
    /// A NAT may give the retransmission another port and address, so the hash has only the /8 or the IPv6 /32 of the source.
    #[inline(always)]
    pub fn attempt(&self, sequence: u32) -> Attempt {
        let port = self.ports as u16;
        let [high, low] = self.source;
        let network = if self.is_v6 { [high >> 32, 0] } else { [0, low >> 24] };
        let hash = mix(address_hash(network), (port as u64) << 32 | sequence as u64);
        Attempt { hash, service: self.service() }
    }

    #[inline(always)]
    pub fn service(&self) -> Service {
        Service::of_challenge(fold(self.is_v6, self.destination), self.ports as u16)
    }

    #[inline(always)]
    pub fn network_bucket(&self) -> NetworkBucket {
        NetworkBucket::of_source(self.is_v6, self.source)
    }

    /// Whether the source is in ff00::/8, or in 224.0.0.0/3, which also has the reserved and the broadcast addresses.
    #[inline(always)]
    pub fn is_from_multicast(&self) -> bool {
        if self.is_v6 { self.source[0] >> 56 == 0xff } else { self.source[1] as u32 >= 0xe000_0000 }
    }

    #[inline(always)]
    pub fn source_hash(&self) -> u64 {
        address_hash(self.source)
    }

    #[inline(always)]
    pub fn waited_word(&self) -> WaitedWord {
        let hash = self.source_hash();
        WaitedWord { index: proof::WAITED + (hash >> 32) as u32 % proof::WAITED_SLOTS, hash }
    }
}

#[inline(always)]
fn cookie(address_sum: u64, ports: u32, period: u32) -> u32 {
    let hasher = SipHash::<1, 3>::new([limit_seed(), multiplier::<0>()]).with(address_sum);
    let port_and_period = (ports as u16 as u64) << 32 | period as u64;
    let hash = hasher.finish(port_and_period, COOKIE_INPUT_BYTES) as u32;
    // The lowest bit tells the receiver of an answer which period to check.
    hash & !1 | period & 1
}

/// Returns 1 if the number is a valid cookie. The fast path and the pipeline share this copy of the hash.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn is_cookie(address_sum: u64, ports: u32, number: u32) -> u32 {
    let period = period();
    // The cookie's lowest bit is that of its period, which is the current one or the one before.
    let periods_ago = (period ^ number) & 1;
    (cookie(address_sum, ports, period.wrapping_sub(periods_ago)) == number) as u32
}

#[inline(always)]
pub fn sequence(context: *mut xdp_md, packet: &Packet) -> Option<u32> {
    Frame::new(context).read((packet.transport as usize + TCP_SEQUENCE) & OFFSET_MASK).map(u32::from_be)
}

/// Returns the number of the current period of cookies.
#[inline(always)]
pub fn period() -> u32 {
    (jiffies_ns() >> PERIOD_SHIFT) as u32
}
