//! The parts of a sampled frame that patterns can match.

mod parse;
mod question;
mod stack;

use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
pub(crate) use sluice_plan::protocol::{GRE, ICMP, ICMPV6, SCTP, TCP, UDP};

use crate::mine::reaction::Reaction;
pub(crate) use question::Question;
pub(crate) use stack::{Stack, Syn, option};

pub(crate) const FIN: u8 = 0x01;
pub(crate) const SYN: u8 = 0x02;
pub(crate) const RST: u8 = 0x04;
pub(crate) const PSH: u8 = 0x08;
pub(crate) const ACK: u8 = 0x10;
/// The place of the flags in a TCP header.
pub(crate) const TCP_FLAGS_OFFSET: u8 = 13;
/// All TCP flags except the two of ECN, which routers and clients set independently of the others.
pub(crate) const CONTROL_FLAGS: u8 = 0x3f;
/// The data offset of a TCP header without options, in its place in the header.
pub(crate) const PLAIN_DATA_OFFSET: u32 = 0x50;

pub(crate) const DNS_PORT: u16 = 53;

pub(crate) const DCCP: u8 = 33;
pub(crate) const FRAGMENT_HEADER: u8 = 44;
pub(crate) const ESP: u8 = 50;
const UDP_LITE: u8 = 136;

/// The types of an echo request in ICMP and ICMPv6.
pub(crate) const ECHO_REQUEST: u32 = 8;
pub(crate) const ECHO_REQUEST_V6: u32 = 128;

pub(crate) const UDP_HEADER_BYTES: u32 = 8;

/// Protocols whose header starts with two ports.
pub(crate) const PORTED: [u8; 5] = [TCP, UDP, DCCP, SCTP, UDP_LITE];
/// IPv6 extension headers. The position in this list is the bit in [`Packet::extensions`].
pub(crate) const EXTENSIONS: [u8; 8] = [0, 43, 44, 51, 60, 135, 139, 140];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fragment {
    None = 0,
    First = 1,
    Later = 2,
}

/// A parsed IP packet.
#[derive(Clone, Debug)]
pub struct Packet {
    pub(crate) source: IpAddr,
    pub(crate) destination: IpAddr,
    pub(crate) protocol: u8,
    /// False if the IPv6 header chain is broken or was not captured up to the upper layer.
    pub(crate) has_protocol: bool,
    pub(crate) fragment: Fragment,
    pub(crate) length: u16,
    pub(crate) ttl: u8,
    pub(crate) ip_id: Option<u16>,
    pub(crate) has_ip_options: bool,
    pub(crate) extensions: u8,
    pub(crate) chain: Chain,
    /// True if the ports, TCP flags or ICMP type in `transport` are valid.
    pub(crate) has_header: bool,
    pub(crate) transport: Prefix<20>,
    /// Long enough for the ports that an ICMPv6 error quotes.
    pub(crate) payload: Prefix<44>,
    /// True if the packet has bytes behind its transport header, whether they were captured or not.
    pub(crate) has_data: bool,
    pub(crate) content: Option<Arc<Content>>,
    pub(crate) reaction: Reaction,
    /// Whether the node's answer to this DNS question says that the name exists.
    pub(crate) name_exists: Option<bool>,
}

/// The data that `dns` and `p0f` matches read. Most packets have neither, so it is kept outside of [`Packet`].
#[derive(Debug)]
pub(crate) enum Content {
    Question(Question),
    Syn(Syn),
}

/// Offsets in an IPv6 header chain, counted from the IPv6 header. tcpdump expressions need them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Chain {
    pub first_extension: Option<u8>,
    pub protocol_at: u16,
    pub fragment_at: Option<u16>,
    pub transport_at: u16,
}

impl Chain {
    pub const PLAIN: Chain =
        Chain { first_extension: None, protocol_at: 6, fragment_at: None, transport_at: 40 };
}

/// The first bytes of a layer.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Prefix<const N: usize> {
    bytes: [u8; N],
    length: u8,
}

impl<const N: usize> Prefix<N> {
    const EMPTY: Self = Prefix { bytes: [0; N], length: 0 };

    fn of(layer: &[u8]) -> Self {
        let length = layer.len().min(N);
        let mut bytes = [0; N];
        bytes[..length].copy_from_slice(&layer[..length]);
        Prefix { bytes, length: length as u8 }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.length)]
    }

    /// Reads a big-endian number of up to four bytes.
    pub fn number(&self, offset: u8, width: u8) -> Option<u32> {
        let bytes = self.bytes().get(usize::from(offset)..)?.get(..usize::from(width))?;
        Some(bytes.iter().fold(0, |number, byte| number << 8 | u32::from(*byte)))
    }
}

impl Packet {
    /// Parses an Ethernet frame with up to two VLAN tags. `frame` may be truncated; `wire_length` is its full length
    /// without the FCS. Returns `None` if the frame has no intact IP header.
    pub fn parse(frame: &[u8], wire_length: u32) -> Option<Packet> {
        parse::ethernet(frame, frame.len().max(wire_length as usize))
    }

    pub fn source(&self) -> IpAddr {
        self.source
    }

    pub fn destination(&self) -> IpAddr {
        self.destination
    }

    /// The protocol behind the IPv6 extension headers, or the header at which a truncated chain ends.
    pub fn protocol(&self) -> u8 {
        self.protocol
    }

    pub fn source_port(&self) -> Option<u16> {
        // A sample that ends between the two ports has neither.
        self.destination_port()?;
        self.transport.number(0, 2).map(|port| port as u16)
    }

    pub fn destination_port(&self) -> Option<u16> {
        if !self.has_header || !PORTED.contains(&self.protocol) {
            return None;
        }
        self.transport.number(2, 2).map(|port| port as u16)
    }

    /// Whether it asks for a TCP connection.
    pub fn is_syn(&self) -> bool {
        self.tcp_flags().is_some_and(|flags| flags & (SYN | ACK) == SYN)
    }

    pub fn is_reset(&self) -> bool {
        self.tcp_flags().is_some_and(|flags| flags & RST != 0)
    }

    pub(crate) fn tcp_flags(&self) -> Option<u8> {
        if self.protocol != TCP || !self.has_header {
            return None;
        }
        self.transport.bytes().get(usize::from(TCP_FLAGS_OFFSET)).copied()
    }

    /// Whether it is a DNS query that asks for recursion and has no additional record, as those of stub resolvers are.
    pub(crate) fn is_stub_query(&self) -> bool {
        /// The response bit, the opcode and the bit "recursion desired".
        const KIND_MASK: u8 = 0xf9;
        const RECURSIVE_QUERY: u8 = 0x01;
        let Some(header) = self.payload.bytes().first_chunk::<12>() else { return false };
        let has_additional_records = header[10..] != [0, 0];
        header[2] & KIND_MASK == RECURSIVE_QUERY && !has_additional_records
    }

    pub fn reaction(&self) -> Reaction {
        self.reaction
    }

    #[must_use]
    pub fn with_reaction(self, reaction: Reaction) -> Packet {
        Packet { reaction, ..self }
    }

    /// Adds whether the node's answer was NXDOMAIN. Nodes read that only from answers at port 53.
    #[must_use]
    pub fn with_dns_answer(self, no_such_name: Option<bool>) -> Packet {
        let is_known = self.reaction.is_reply() && self.destination_port() == Some(DNS_PORT);
        let name_exists = if is_known { no_such_name.map(|is_missing| !is_missing) } else { None };
        Packet { name_exists, ..self }
    }

    pub(crate) fn question(&self) -> Option<&Question> {
        match self.content.as_deref()? {
            Content::Question(question) => Some(question),
            Content::Syn(_) => None,
        }
    }

    pub(crate) fn syn(&self) -> Option<&Syn> {
        match self.content.as_deref()? {
            Content::Syn(syn) => Some(syn),
            Content::Question(_) => None,
        }
    }

    pub(crate) fn is_icmp(&self) -> bool {
        self.protocol == if self.source.is_ipv4() { ICMP } else { ICMPV6 }
    }
}

/// Returns the length of an IP header without options or extension headers.
pub(crate) fn ip_header_bytes(is_ipv6: bool) -> u32 {
    if is_ipv6 { 40 } else { 20 }
}
