//! Parses a frame, layer by layer, into the fields that rules match.
//!
//! The fields of intact layers are valid even if a later layer is broken, which sets `malformed`. A packet is
//! also `evasive` if its headers hide contents from the rules that Linux would still process.

pub(crate) mod dhcp;
mod ethernet;
mod ipv4;
mod ipv6;
pub(crate) mod transport;

use std::net::IpAddr;

use sluice_policy::Hook;
#[cfg(doc)]
use sluice_policy::NO_VLAN;

/// Upper-layer protocol numbers (IANA, Assigned Internet Protocol Numbers).
pub mod protocol {
    pub const ICMP: u8 = 1;
    pub const IGMP: u8 = 2;
    pub const TCP: u8 = 6;
    pub const UDP: u8 = 17;
    pub const DCCP: u8 = 33;
    pub const ICMPV6: u8 = 58;
    pub const OSPF: u8 = 89;
    pub const VRRP: u8 = 112;
    pub const SCTP: u8 = 132;
    pub const UDP_LITE: u8 = 136;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Packet<'f> {
    pub frame: &'f [u8],
    /// The NIC's receive queue.
    pub queue: u16,
    pub layers: Layers,
    /// `None` if the frame is shorter than an Ethernet header.
    pub macs: Option<Macs>,
    /// The id of the outer or only tag, or [`NO_VLAN`]. `None` if the frame is truncated before the tag's
    /// end.
    pub outer_vlan: Option<u16>,
    /// The same for the second tag.
    pub inner_vlan: Option<u16>,
    /// The EtherType after the VLAN tags, or `None` if the frame is too short.
    pub ether_type: Option<u16>,
    /// `None` without an intact IP header.
    pub ip: Option<Ip>,
    /// The upper-layer protocol after any IPv6 extension headers, or `None` if it is unknown.
    pub protocol: Option<u8>,
    pub fragment: Fragment,
    /// `None` without an intact IPv4 header.
    pub options: Option<Options>,
    /// The protocol numbers of the complete extension headers. `None` without an intact IPv6 header.
    pub extensions: Option<Vec<u8>>,
    pub transport: Transport,
    pub malformed: bool,
    /// The packet is dropped before any rule runs.
    pub evasive: bool,
    /// Several TCP segments with one header, whose IP length field is 0. The packet ends where the frame ends.
    pub merged: bool,
    pub(crate) hook: Hook,
    /// Number of leading bytes that the parser read or tried to read. Later bytes do not affect the parsed
    /// fields.
    pub headers: usize,
}

/// The frame offset of each layer, or `None` if the packet lacks it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Layers {
    /// Starts after the VLAN tags.
    pub network: Option<usize>,
    /// Later fragments have neither this layer nor `payload`.
    pub transport: Option<usize>,
    /// Starts after a complete transport header. For protocols that are not parsed, it equals `transport`.
    pub payload: Option<usize>,
    /// The end of the IP packet, or of the frame if it is not IP.
    pub end: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Macs {
    pub source: [u8; 6],
    pub destination: [u8; 6],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ip {
    pub source: IpAddr,
    pub destination: IpAddr,
    /// TTL or hop limit.
    pub hop_limit: u8,
    /// DSCP and ECN.
    pub traffic_class: u8,
    /// The declared IP length, including the header. For a jumbogram, it counts the bytes in the frame.
    pub length: u16,
}

impl Ip {
    pub fn dscp(&self) -> u16 {
        (self.traffic_class >> 2).into()
    }

    pub fn ecn(&self) -> u16 {
        (self.traffic_class & 3).into()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The header is longer than 20 bytes.
    pub present: bool,
    /// The option types, excluding padding, up to and including the first malformed option.
    pub kinds: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fragment {
    /// Not a fragment.
    Whole,
    /// The fragment at offset 0. It is tiny if its layer-4 header is incomplete.
    First { tiny: bool },
    /// Any other fragment. It is tiny at offset 1, where it could overwrite the header.
    Later { tiny: bool },
}

/// The layer-4 fields of an intact header, or the available ones of a first fragment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    None,
    Tcp {
        ports: Ports,
        flags: u8,
    },
    /// UDP, UDP-Lite, SCTP, DCCP.
    Ported(Ports),
    /// ICMP in IPv4, ICMPv6 in IPv6.
    Icmp {
        icmp_type: u8,
        code: u8,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    pub source: u16,
    pub destination: u16,
}

impl<'f> Packet<'f> {
    /// Parses a frame as XDP sees it: one packet, never merged.
    pub fn parse(frame: &'f [u8]) -> Packet<'f> {
        Packet::parse_at(Hook::Xdp, frame)
    }

    #[must_use]
    pub fn on_queue(self, queue: u16) -> Self {
        Packet { queue, ..self }
    }

    /// Parses a frame as this hook sees it. At the tc hooks, TCP with an IP length of 0 is a merged packet (TSO, BIG TCP).
    pub fn parse_at(hook: Hook, frame: &'f [u8]) -> Packet<'f> {
        let mut packet = Packet {
            frame,
            queue: 0,
            layers: Layers::default(),
            macs: None,
            outer_vlan: None,
            inner_vlan: None,
            ether_type: None,
            ip: None,
            protocol: None,
            fragment: Fragment::Whole,
            options: None,
            extensions: None,
            transport: Transport::None,
            malformed: false,
            evasive: false,
            headers: 0,
            hook,
            merged: false,
        };
        ethernet::read(frame, &mut packet);
        packet.headers = packet.headers.max(dhcp::reads_to(&packet).unwrap_or_default());
        packet
    }

    /// Sets [`Packet::merged`] from the IP header's length field and protocol.
    fn detect_merged(&mut self, length_field: u16, upper: u8) {
        self.merged = self.hook != Hook::Xdp && length_field == 0 && upper == protocol::TCP;
    }

    fn mark_evasive(&mut self) {
        self.malformed = true;
        self.evasive = true;
    }

    pub fn is_later_fragment(&self) -> bool {
        matches!(self.fragment, Fragment::Later { .. })
    }

    pub fn ports(&self) -> Option<Ports> {
        match self.transport {
            Transport::Tcp { ports, .. } | Transport::Ported(ports) => Some(ports),
            Transport::None | Transport::Icmp { .. } => None,
        }
    }
}

/// A big-endian 16-bit number.
fn u16_at(bytes: &[u8], offset: usize) -> Option<u16> {
    Some(u16::from_be_bytes(*bytes.get(offset..)?.first_chunk()?))
}
