//! The parsed packet, which the parser passes to the other stages.

use core::mem::{MaybeUninit, offset_of};

use sluice_abi::{ABSENT, Address, LATER, handover, kind};

use crate::barrier::opaque;
use crate::frame::{self, Context, LOOPBACK, NETWORK_MASK};

/// Set in a field that has no value; the low bits are then the offset of its special row.
pub const SPECIAL: u32 = 1 << 31;
/// The packet has no such field.
pub const FIELD_ABSENT: u32 = SPECIAL | ABSENT;
/// The field is in the first fragment, and this is a later one.
pub const FIELD_LATER: u32 = SPECIAL | LATER;
/// Protocol of a packet whose upper layer cannot be known.
pub const UNKNOWN_PROTOCOL: u32 = 256;
/// Set in [`Packet::malformed`] if a header is truncated or inconsistent.
pub const MALFORMED: u32 = 1;
/// Set in [`Packet::malformed`] if the headers hide contents from the rules that Linux would still process.
pub const EVASIVE: u32 = 2;

/// The value of [`Packet::decapsulated`] if the outer header had no signal.
pub const UNSIGNALLED: u32 = 1;

/// The bits of [`Packet::connection`].
pub mod connection {
    /// A local socket is connected to the sender, or the packet answers a recorded flow.
    pub const ESTABLISHED: u32 = 1;
    /// The load balancer stage sends the packet to another node, so this node cannot know its flow.
    #[cfg(not(feature = "tc"))]
    pub const FORWARDED: u32 = 2;
    /// The packet is an ICMP error about a flow that the node wants.
    #[cfg(not(feature = "tc"))]
    pub const QUOTES_WANTED: u32 = 4;
    /// The packet is a SYN that is dropped and gets a challenge in reply.
    #[cfg(not(feature = "tc"))]
    pub const GETS_CHALLENGE: u32 = 8;
    /// The packet is UDP of an unknown flow, from an address to which the node has recently sent UDP.
    #[cfg(not(feature = "tc"))]
    pub const OF_PEER: u32 = 1 << 8;
    /// The packet has had its chance to be admitted as a retry.
    #[cfg(not(feature = "tc"))]
    pub const RETRY_TESTED: u32 = 1 << 9;
    /// The failsafe passes the packet unless a mitigation's defence drops it.
    #[cfg(not(feature = "tc"))]
    pub const DEFENDED_FAILSAFE: u32 = 1 << 10;
    /// A rule would have dropped the packet, and lets it through to see the node's reaction.
    #[cfg(not(feature = "tc"))]
    pub const TRICKLED: u32 = 1 << 11;
    /// The packet is a DNS query that is dropped and gets a truncated answer.
    #[cfg(not(feature = "tc"))]
    pub const GETS_TRUNCATED: u32 = 1 << 12;
    /// A NIC may still complete the checksum of that answer.
    #[cfg(not(feature = "tc"))]
    pub const MAY_BE_OFFLOADED: u32 = 1 << 13;
    /// The source is neither in the cluster nor an administrator.
    #[cfg(not(feature = "tc"))]
    pub const BANNABLE: u32 = 1 << 14;
    /// The program has already determined whether to set [`FORWARDED`].
    #[cfg(not(feature = "tc"))]
    pub const LOCATED: u32 = 1 << 15;
    /// The next step of the packet's search is in the balancer's scratch memory.
    #[cfg(not(feature = "tc"))]
    pub const SEARCHED: u32 = 1 << 16;
    /// The SYN belongs to a traffic check, so its challenge does not count towards its network's budget.
    #[cfg(not(feature = "tc"))]
    pub const IS_OF_CHECK: u32 = 1 << 17;
    /// The program has already looked for a flow that the packet answers.
    pub const REPLY_TESTED: u32 = 1 << 18;
    /// The failsafe passes the packet, unless a rule that names its peer or its port decides otherwise.
    pub const AT_FAILSAFE: u32 = 1 << 24;
    /// The failsafe has found a connected socket for the packet, or for the one that it quotes.
    pub const HAS_SOCKET: u32 = 1 << 25;
    /// The peer at a failsafe port belongs to the cluster or to an administrator.
    pub const TRUSTED_PEER: u32 = 1 << 26;
    /// The peer at a failsafe port is on a subnet of a node.
    pub const SUBNET_PEER: u32 = 1 << 27;
    /// The packet satisfies the entry flag of the same name and value.
    #[cfg(not(feature = "tc"))]
    pub const UNREQUESTED: u32 = sluice_abi::entry_flags::UNREQUESTED as u32;
    #[cfg(not(feature = "tc"))]
    pub const UNKNOWN: u32 = sluice_abi::entry_flags::UNKNOWN as u32;
}

pub mod ether_type {
    pub const IPV4: u32 = 0x0800;
    pub const ARP: u32 = 0x0806;
    pub const IPV6: u32 = 0x86dd;
    pub const SLOW: u32 = 0x8809;
    /// 802.1X.
    pub const EAPOL: u32 = 0x888e;
    pub const LLDP: u32 = 0x88cc;
    /// The local experimental EtherType that the heartbeats of the VIP election use.
    pub const HEARTBEAT: u32 = 0x88b5;
    /// The lowest EtherType. Smaller values are lengths (IEEE 802.3).
    pub const FIRST: u32 = 0x0600;
    /// Replaces an 802.3 length of [`FIRST`] or more, as in IS-IS hellos on links with a large MTU.
    pub const LONG: u32 = 0x8870;
}

/// The lengths of headers without options, in bytes.
pub mod header_length {
    pub const IPV4: u32 = 20;
    pub const IPV6: u32 = 40;
}

/// Values of [`Packet::icmp_type`].
pub mod icmp_type {
    /// Distinguishes the types of ICMPv6 from those of ICMP.
    const V6: u32 = 0x100;

    pub const ECHO_REPLY: u32 = 0;
    pub const ECHO_REQUEST: u32 = 8;
    pub const ECHO_REQUEST_V6: u32 = V6 | 128;
    pub const ECHO_REPLY_V6: u32 = V6 | 129;
}

/// IANA, Assigned Internet Protocol Numbers.
pub mod protocol {
    pub const ICMP: u32 = 1;
    pub const IGMP: u32 = 2;
    pub const IPIP: u32 = 4;
    pub const TCP: u32 = 6;
    pub const UDP: u32 = 17;
    pub const DCCP: u32 = 33;
    pub const IPV6: u32 = 41;
    pub const ICMPV6: u32 = 58;
    pub const OSPF: u32 = 89;
    pub const VRRP: u32 = 112;
    pub const SCTP: u32 = 132;
    pub const UDP_LITE: u32 = 136;
}

/// The fields of a parsed packet, and the notes that the stages leave for each other.
///
/// The struct has no padding, because older kernels refuse to pass uninitialised bytes to a function.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct Packet {
    /// High and low half in host order; IPv4 as `::ffff:a.b.c.d`.
    pub source: [u64; 2],
    pub destination: [u64; 2],
    /// Frame length.
    pub length: u32,
    /// The EtherType after the VLAN tags, or 0 if the frame is too short.
    pub ether_type: u32,
    /// One of `kind::FAMILY_*`.
    pub family: u32,
    /// One of `kind::WHOLE` to `kind::LATER_TINY`.
    pub fragment: u32,
    /// The bits [`MALFORMED`] and [`EVASIVE`], or 0 for a sound packet. Evasive packets are dropped before the rules run.
    pub malformed: u32,
    /// TTL or hop limit.
    pub hop_limit: u32,
    /// Upper-layer protocol or [`UNKNOWN_PROTOCOL`].
    pub protocol: u32,
    /// This field and the next three hold a value, [`FIELD_ABSENT`] or [`FIELD_LATER`].
    pub source_port: u32,
    pub destination_port: u32,
    pub tcp_flags: u32,
    /// `type << 8 | code`, plus 0x1_0000 for ICMPv6.
    pub icmp: u32,
    /// Offset of the IP header.
    pub network: u32,
    /// Offset of the upper-layer header, or 0 if it cannot be read.
    pub transport: u32,
    /// End offset of the IP packet.
    pub end: u32,
    pub ingress: u32,
    /// 1 for a test run, which uses separate counters and writes a trace.
    pub test_run: u32,
    /// 0, or for a packet that came out of a tunnel the outer header's signal or [`UNSIGNALLED`].
    pub decapsulated: u32,
    /// Bits of [`connection`]. Each is 0 unless a stage needs it.
    pub connection: u32,
    /// The plan's sets that contain each address, as bits. They are 0 unless an entry asks. To save stack space, the classifier
    /// then reuses both as [`UNMATCHED`](sluice_abi::packet_field::UNMATCHED).
    pub source_sets: u32,
    pub destination_sets: u32,
    /// The mark that the rules set, and the bits that they changed.
    pub mark: u32,
    pub mark_mask: u32,
    /// At tc, the HTB class that a Shape rule chose. At XDP, one more than the position of the Challenge entry that matched. It is 0
    /// without such a rule. The parser leaves this field and the next alone.
    pub chosen: u32,
    /// See [`sluice_abi::handover`].
    pub handover: u32,
}

impl Packet {
    /// Sets [`Packet::chosen`], unless an earlier rule has set it.
    #[inline(always)]
    pub fn choose(&mut self, chosen: u32) {
        if self.chosen == 0 {
            self.chosen = chosen;
        }
    }

    /// Sets the fields that the parser leaves alone. Call it before [`Packet::reset`] or [`Packet::set`].
    #[inline(always)]
    pub fn hand_over(storage: &mut MaybeUninit<Packet>, handover: u32) {
        let packet = storage.as_mut_ptr();
        // SAFETY: fields of the packet.
        unsafe {
            (&raw mut (*packet).chosen).write_volatile(0);
            (&raw mut (*packet).handover).write_volatile(handover);
        }
    }

    /// Returns the first entry that the fast path has not applied to the packet.
    #[inline(always)]
    pub fn first_entry(&self) -> u32 {
        if self.test_run == 0 { self.handover } else { 0 }
    }

    /// Whether the fast path has applied the failsafe and all filters, and has counted their decision.
    #[inline(always)]
    pub fn is_filtered(&self) -> bool {
        cfg!(not(feature = "tc")) && self.first_entry() == handover::END
    }

    /// Clears the parser's fields. The stores are volatile, or the compiler would call `memset`.
    #[inline(always)]
    pub fn reset(storage: &mut MaybeUninit<Packet>, context: *mut Context) {
        let packet = storage.as_mut_ptr();
        for word in 0..offset_of!(Packet, chosen) / size_of::<u64>() {
            // SAFETY: within the packet.
            unsafe { packet.cast::<u64>().add(word).write_volatile(0) };
        }
        // SAFETY: all fields are initialised, and zero is valid for each.
        let packet = unsafe { &mut *packet };
        packet.protocol = UNKNOWN_PROTOCOL;
        packet.source_port = FIELD_ABSENT;
        packet.destination_port = FIELD_ABSENT;
        packet.tcp_flags = FIELD_ABSENT;
        packet.icmp = FIELD_ABSENT;
        packet.ingress = frame::interface(context);
        packet.test_run = (packet.ingress == LOOPBACK) as u32;
    }

    /// Stores each field with a volatile write. The compiler would otherwise merge them into misaligned stack
    /// stores, which the verifier rejects.
    #[inline(always)]
    pub fn set(storage: &mut MaybeUninit<Packet>, value: Packet) {
        let packet = storage.as_mut_ptr();
        macro_rules! set {
            ($($field:ident $([$half:literal])?),*) => {
                // SAFETY: fields of the packet.
                unsafe { $((&raw mut (*packet).$field$([$half])?).write_volatile(value.$field$([$half])?);)* }
            };
        }
        set!(source[0], source[1], destination[0], destination[1]);
        set!(length, ether_type, family, fragment, malformed, hop_limit, protocol);
        set!(source_port, destination_port, tcp_flags, icmp, network, transport, end, ingress, test_run);
        set!(decapsulated, source_sets, destination_sets, connection, mark, mark_mask);
    }

    /// Returns a zero that the verifier treats as unknown. The verifier would track every value of a variable
    /// that starts as a constant.
    #[inline(always)]
    pub fn opaque_zero(&self) -> u64 {
        let address = self.destination[0];
        opaque(address) ^ address
    }

    /// Whether the packet is a fragment other than the first.
    #[inline(always)]
    pub fn is_later_fragment(&self) -> bool {
        self.fragment >= kind::LATER
    }

    /// Returns [`Packet::network`] as an offset that the verifier knows to be small.
    #[inline(always)]
    pub fn network_offset(&self) -> usize {
        self.network as usize & NETWORK_MASK
    }

    /// Whether the packet has an ICMP or ICMPv6 header.
    #[inline(always)]
    pub fn has_icmp_header(&self) -> bool {
        self.icmp & SPECIAL == 0
    }

    /// Returns a value of [`icmp_type`]. Without an ICMP header, the result matches no type.
    #[inline(always)]
    pub fn icmp_type(&self) -> u32 {
        self.icmp >> 8
    }

    #[inline(always)]
    pub fn is_echo_request(&self) -> bool {
        matches!(self.icmp_type(), icmp_type::ECHO_REQUEST | icmp_type::ECHO_REQUEST_V6)
    }

    /// Returns one of the packet's addresses in the form of the maps' keys, unless it [poses as IPv4](poses_as_v4).
    #[inline(always)]
    pub fn key(&self, halves: [u64; 2]) -> Option<Address> {
        (!self.poses_as_v4(halves)).then(|| address(halves))
    }

    #[inline(always)]
    pub fn poses_as_v4(&self, halves: [u64; 2]) -> bool {
        self.is_v6() && poses_as_v4(halves)
    }

    #[inline(always)]
    pub fn is_v6(&self) -> bool {
        self.family == kind::FAMILY_V6
    }
}

/// An address in the form of the maps' keys.
#[inline(always)]
pub fn address([high, low]: [u64; 2]) -> Address {
    // SAFETY: both types are 16 plain bytes.
    unsafe { core::mem::transmute([high.to_be(), low.to_be()]) }
}

/// An IPv4 address (host order) as halves of its IPv6-mapped form.
#[inline(always)]
pub fn mapped(address: u32) -> [u64; 2] {
    [0, 0xffff_0000_0000 | address as u64]
}

/// Whether an address of an IPv6 packet is IPv4-mapped. Tables store IPv4 addresses in that form, and it must not match them.
#[inline(always)]
pub fn poses_as_v4([high, low]: [u64; 2]) -> bool {
    high == 0 && low >> 32 == 0xffff
}
