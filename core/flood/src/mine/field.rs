//! The packet fields that patterns are made of, each read as a number.

use serde::{Deserialize, Serialize};

use crate::mine::packet::{EXTENSIONS, PORTED, Packet, TCP, TCP_FLAGS_OFFSET};

/// A range of a field's values, with both ends included.
pub(crate) type Range = (u32, u32);

/// Returns the ICMP type in a value of [`Field::Icmp`].
pub(crate) fn icmp_type_of(type_and_code: u32) -> u32 {
    type_and_code >> 8
}

/// Returns the ICMP code in a value of [`Field::Icmp`].
pub(crate) fn icmp_code_of(type_and_code: u32) -> u32 {
    type_and_code & 0xff
}

/// The order of the variants is the order in which a pattern lists its conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Field {
    /// 4 or 6.
    Family,
    Protocol,
    /// 1 if the packet has this IPv6 extension header, otherwise absent.
    Extension(u8),
    /// 1 if the packet has IPv4 options, otherwise absent.
    IpOptions,
    /// A [`crate::mine::packet::Fragment`].
    Fragment,
    SourcePort,
    DestinationPort,
    /// The TCP flags under this mask.
    TcpFlags(u8),
    /// Type in the high byte, code in the low byte.
    Icmp,
    Length,
    Ttl,
    IpId,
    TcpWindow,
    /// The data offset in its place in the header: 0x50 is a header without options.
    TcpDataOffset,
    TcpSequence,
    TcpAcknowledgment,
    Payload(Bytes),
    DnsType,
    /// This field and the next have no number. Their conditions have a [`crate::mine::condition::Form`].
    DnsName,
    Signature,
}

/// Up to four bytes at a fixed offset of a layer, under a mask.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Bytes {
    pub offset: u8,
    pub width: u8,
    pub mask: u32,
}

impl Bytes {
    pub const fn at(offset: u8, width: u8) -> Bytes {
        Bytes { offset, width, mask: u32::MAX >> (32 - 8 * width as u32) }
    }

    pub fn is_masked(self) -> bool {
        self != Bytes::at(self.offset, self.width)
    }

    /// Formats a value with two digits for each byte.
    pub fn hex(self, value: u32) -> String {
        format!("0x{value:0digits$x}", digits = usize::from(self.width) * 2)
    }
}

impl Field {
    pub const PAYLOAD_START: Field = Field::Payload(Bytes::at(0, 4));

    pub fn read(self, packet: &Packet) -> Option<u32> {
        let has_ports = || packet.has_header && PORTED.contains(&packet.protocol);
        let has_tcp_flags = || packet.has_header && packet.protocol == TCP;
        match self {
            Field::Family => Some(if packet.source.is_ipv4() { 4 } else { 6 }),
            Field::Protocol => packet.has_protocol.then_some(packet.protocol.into()),
            Field::Extension(number) => {
                let bit = EXTENSIONS.iter().position(|extension| *extension == number)?;
                let has_extension = packet.extensions >> bit & 1 == 1;
                has_extension.then_some(1)
            }
            Field::IpOptions => packet.has_ip_options.then_some(1),
            Field::Fragment => Some(packet.fragment as u32),
            Field::SourcePort if has_ports() => packet.transport.number(0, 2),
            Field::DestinationPort if has_ports() => packet.transport.number(2, 2),
            Field::TcpFlags(mask) if has_tcp_flags() => {
                Some(packet.transport.number(TCP_FLAGS_OFFSET, 1)? & u32::from(mask))
            }
            Field::Icmp if packet.has_header && packet.is_icmp() => packet.transport.number(0, 2),
            Field::SourcePort | Field::DestinationPort | Field::TcpFlags(_) | Field::Icmp => None,
            Field::Length => Some(packet.length.into()),
            Field::Ttl => Some(packet.ttl.into()),
            Field::IpId => packet.ip_id.map(u32::from),
            Field::TcpWindow | Field::TcpDataOffset | Field::TcpSequence | Field::TcpAcknowledgment => {
                if packet.protocol != TCP {
                    return None;
                }
                let bytes = self.tcp_bytes()?;
                Some(packet.transport.number(bytes.offset, bytes.width)? & bytes.mask)
            }
            Field::Payload(bytes) => Some(packet.payload.number(bytes.offset, bytes.width)? & bytes.mask),
            Field::DnsType => packet.question()?.kind.map(u32::from),
            Field::DnsName | Field::Signature => None,
        }
    }

    /// Returns the place in the TCP header, for fields that a node matches as raw bytes.
    pub fn tcp_bytes(self) -> Option<Bytes> {
        match self {
            Field::TcpSequence => Some(Bytes::at(4, 4)),
            Field::TcpAcknowledgment => Some(Bytes::at(8, 4)),
            Field::TcpDataOffset => Some(Bytes { offset: 12, width: 1, mask: 0xf0 }),
            Field::TcpWindow => Some(Bytes::at(14, 2)),
            _ => None,
        }
    }

    /// True if a condition on the field takes one of a node's few `payload` entries.
    pub fn uses_payload_entry(self) -> bool {
        matches!(self, Field::IpId | Field::Payload(_)) || self.tcp_bytes().is_some()
    }

    /// True if a node matches the field with a `dns` or `p0f` program.
    pub fn needs_program(self) -> bool {
        matches!(self, Field::DnsType | Field::DnsName | Field::Signature)
    }

    pub fn name(self) -> String {
        let name = match self {
            Field::Family => "IP version",
            Field::Protocol => "protocol",
            Field::Extension(_) => "extension header",
            Field::IpOptions => "IP options",
            Field::Fragment => "fragment",
            Field::SourcePort => "source port",
            Field::DestinationPort => "destination port",
            Field::TcpFlags(_) => "TCP flags",
            Field::Icmp => "ICMP type",
            Field::Length => "length",
            Field::Ttl => "TTL",
            Field::IpId => "IP id",
            Field::TcpWindow => "TCP window",
            Field::TcpDataOffset => "TCP header length",
            Field::TcpSequence => "TCP sequence number",
            Field::TcpAcknowledgment => "TCP acknowledgment number",
            Field::DnsType => "DNS query type",
            Field::DnsName => "DNS name",
            Field::Signature => "p0f signature",
            Field::Payload(bytes) => return format!("payload at offset {}", bytes.offset),
        };
        name.to_owned()
    }
}
