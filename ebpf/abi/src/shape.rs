//! The kinds of packet that the fast path knows, and the offsets of their fields from the IP header.

use crate::kind;
use protocol::{DCCP, ICMP, ICMPV6, SCTP, TCP, UDP, UDP_LITE};

/// IANA, Assigned Internet Protocol Numbers.
pub mod protocol {
    pub const ICMP: u8 = 1;
    pub const IGMP: u8 = 2;
    pub const IPIP: u8 = 4;
    pub const TCP: u8 = 6;
    pub const UDP: u8 = 17;
    pub const DCCP: u8 = 33;
    pub const IPV6: u8 = 41;
    pub const FRAGMENT: u8 = 44;
    pub const ICMPV6: u8 = 58;
    pub const OSPF: u8 = 89;
    pub const VRRP: u8 = 112;
    pub const SCTP: u8 = 132;
    pub const UDP_LITE: u8 = 136;
    /// The IPv6 extension headers that the parser walks.
    pub const EXTENSIONS: [u8; 8] = [0, 43, FRAGMENT, 51, 60, 135, 139, 140];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Shape {
    pub is_v6: bool,
    pub transport: Transport,
    pub fragment: Fragment,
    pub number: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Transport {
    Udp,
    Tcp,
    /// ICMP in IPv4, and ICMPv6 in IPv6.
    Icmp,
    /// The packet has no transport fields: it is a later fragment, or has a protocol such as GRE.
    Other,
}

/// An IPv6 fragment has no extension header but the fragment header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Fragment {
    Whole,
    First,
    /// At an offset of 16 bytes or more.
    Later,
}

impl Shape {
    /// The shapes of each family, in the order in which the code tries them. Most floods are UDP.
    const KINDS: [(Transport, Fragment); 7] = [
        (Transport::Udp, Fragment::Whole),
        (Transport::Tcp, Fragment::Whole),
        (Transport::Other, Fragment::Later),
        (Transport::Udp, Fragment::First),
        (Transport::Icmp, Fragment::Whole),
        (Transport::Icmp, Fragment::First),
        (Transport::Other, Fragment::Whole),
    ];
    pub const COUNT: usize = 2 * Shape::KINDS.len();

    /// The numbers 0 to 6 are IPv4, and 7 to 13 IPv6.
    pub const fn numbered(number: usize) -> Shape {
        let (transport, fragment) = Shape::KINDS[number % Shape::KINDS.len()];
        Shape { is_v6: number >= Shape::KINDS.len(), transport, fragment, number }
    }

    pub fn all() -> impl Iterator<Item = Shape> {
        (0..Shape::COUNT).map(Shape::numbered)
    }

    /// Returns the first shape of the same family.
    pub const fn family(self) -> Shape {
        Shape::numbered(if self.is_v6 { Shape::KINDS.len() } else { 0 })
    }

    /// Whether the fast path has code that looks the shape's flows up. Nearly all reflectors answer over IPv4, and more code for
    /// fragments would slow every load down.
    pub fn is_defended(self) -> bool {
        self.is_ordinary() || (!self.is_v6 && (self.is_later() || self.transport == Transport::Udp))
    }

    /// Whether the shape is unfragmented TCP or UDP, as nearly all wanted traffic is.
    pub fn is_ordinary(self) -> bool {
        self.fragment == Fragment::Whole && self.has_ports()
    }

    pub fn is_tcp(self) -> bool {
        self.transport == Transport::Tcp
    }

    /// Whether the shape is a fragment other than the first.
    pub fn is_later(self) -> bool {
        self.fragment == Fragment::Later
    }

    pub fn has_ports(self) -> bool {
        matches!(self.transport, Transport::Udp | Transport::Tcp)
    }

    pub fn has_fragment_header(self) -> bool {
        self.is_v6 && self.fragment != Fragment::Whole
    }

    /// Returns the family and the fragment, as constants of [`kind`].
    pub fn kind(self) -> (u32, u32) {
        let fragment = match self.fragment {
            Fragment::Whole => kind::WHOLE,
            Fragment::First => kind::FIRST,
            Fragment::Later => kind::LATER,
        };
        let family = if self.is_v6 { kind::FAMILY_V6 } else { kind::FAMILY_V4 };
        (family, fragment)
    }

    pub fn ether_type(self) -> u16 {
        if self.is_v6 { 0x86dd } else { 0x0800 }
    }

    pub fn icmp_protocol(self) -> u8 {
        if self.is_v6 { ICMPV6 } else { ICMP }
    }

    /// Returns the protocol if all packets of the shape have the same.
    pub fn only_protocol(self) -> Option<u8> {
        match self.transport {
            Transport::Udp => Some(UDP),
            Transport::Tcp => Some(TCP),
            Transport::Icmp => Some(self.icmp_protocol()),
            Transport::Other => None,
        }
    }

    /// Whether a packet of the shape can have this protocol.
    pub fn allows(self, number: u8) -> bool {
        let has_fields = protocol_has_ports(number) || number == self.icmp_protocol();
        let is_extension = self.is_v6 && protocol::EXTENSIONS.contains(&number);
        match self.only_protocol() {
            Some(only) => only == number,
            None => !is_extension && (self.is_later() || !has_fields),
        }
    }

    /// Returns the end of the fixed IP header.
    pub fn network_end(self) -> i16 {
        if self.is_v6 { 40 } else { 20 }
    }

    /// Returns the offset of the transport header.
    pub fn transport(self) -> i16 {
        self.network_end() + if self.has_fragment_header() { 8 } else { 0 }
    }

    /// Returns the end of the transport header without options. Every packet of the shape is at least this long.
    pub fn headers(self) -> i16 {
        let length = match self.transport {
            Transport::Tcp => 20,
            Transport::Udp | Transport::Icmp => 8,
            Transport::Other => 0,
        };
        self.transport() + length
    }

    /// Returns the IP header's length field, and the offset that it counts from.
    pub fn length(self) -> (Field, i16) {
        if self.is_v6 { (Field::at(4, 2), self.network_end()) } else { (Field::at(2, 2), 0) }
    }

    pub fn protocol(self) -> Field {
        let in_header = if self.is_v6 { 6 } else { 9 };
        Field::at(if self.has_fragment_header() { self.network_end() } else { in_header }, 1)
    }

    pub fn hop_limit(self) -> Field {
        Field::at(if self.is_v6 { 7 } else { 8 }, 1)
    }

    pub fn source(self) -> Field {
        if self.is_v6 { Field::at(8, 16) } else { Field::at(12, 4) }
    }

    pub fn destination(self) -> Field {
        if self.is_v6 { Field::at(24, 16) } else { Field::at(16, 4) }
    }

    pub fn source_port(self) -> Field {
        Field::at(self.transport(), 2)
    }

    pub fn destination_port(self) -> Field {
        Field::at(self.transport() + 2, 2)
    }

    pub fn icmp_type(self) -> Field {
        Field::at(self.transport(), 1)
    }

    pub fn icmp_type_and_code(self) -> Field {
        Field::at(self.transport(), 2)
    }
}

pub fn protocol_has_ports(number: u8) -> bool {
    [TCP, UDP, UDP_LITE, SCTP, DCCP].contains(&number)
}

/// A big-endian number in the frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Field {
    pub offset: i16,
    pub bytes: usize,
}

impl Field {
    const fn at(offset: i16, bytes: usize) -> Field {
        Field { offset, bytes }
    }

    /// Returns the highest value that the field can hold.
    pub fn max(self) -> u128 {
        u128::MAX >> (128 - 8 * self.bytes)
    }
}
