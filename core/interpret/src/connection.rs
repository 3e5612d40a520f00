//! Maps packets to the node's connections.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::packet::{Packet, Ports, Transport, protocol};

const SYN: u8 = 0x02;
const ACK: u8 = 0x10;
/// Destination unreachable, time exceeded and parameter problem.
const ICMP_ERRORS: [u8; 3] = [3, 11, 12];
/// The same errors in ICMPv6, and packet too big.
const ICMPV6_ERRORS: [u8; 4] = [1, 2, 3, 4];

/// An established TCP connection or a connected UDP socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Connection {
    /// 6 TCP, 17 UDP.
    pub protocol: u8,
    pub local: SocketAddr,
    pub remote: SocketAddr,
}

impl Connection {
    /// Returns the five-tuple of a packet, or of the packet that an ICMP error quotes. The connection need
    /// not exist.
    pub fn named_by(packet: &Packet) -> Option<Connection> {
        match packet.transport {
            Transport::Icmp { icmp_type, .. } => quoted(packet, icmp_type),
            _ => from_headers(packet),
        }
    }

    /// Returns the connection that would receive the packet. Malformed packets, later fragments and SYNs
    /// match no connection.
    pub(crate) fn of(packet: &Packet) -> Option<Connection> {
        let is_syn = matches!(packet.transport, Transport::Tcp { flags, .. } if flags & (SYN | ACK) == SYN);
        if packet.malformed || is_syn {
            return None;
        }
        let connection = Connection::named_by(packet)?;
        matches!(connection.protocol, protocol::TCP | protocol::UDP).then_some(connection)
    }
}

fn from_headers(packet: &Packet) -> Option<Connection> {
    let ip = packet.ip?;
    let protocol = packet.protocol?;
    let ports = packet.ports()?;
    Some(Connection {
        protocol,
        local: SocketAddr::new(ip.destination, ports.destination),
        remote: SocketAddr::new(ip.source, ports.source),
    })
}

/// Reads the connection from the start of the outgoing packet that an ICMP error quotes (RFC 792, RFC 4443).
fn quoted(packet: &Packet, icmp_type: u8) -> Option<Connection> {
    let node = packet.ip?.destination;
    let bytes = packet.frame.get(packet.layers.payload?..packet.layers.end?)?;
    let QuotedHeader { protocol, source, destination, length } = match node {
        IpAddr::V4(_) if ICMP_ERRORS.contains(&icmp_type) => quoted_v4(bytes)?,
        IpAddr::V6(_) if ICMPV6_ERRORS.contains(&icmp_type) => quoted_v6(bytes)?,
        _ => return None,
    };
    let ports = bytes.get(length..)?.first_chunk::<4>()?;
    let ports = Ports {
        source: u16::from_be_bytes([ports[0], ports[1]]),
        destination: u16::from_be_bytes([ports[2], ports[3]]),
    };
    // The error concerns the node only if the node has sent the quoted packet.
    if source != node {
        return None;
    }
    Some(Connection {
        protocol,
        local: SocketAddr::new(source, ports.source),
        remote: SocketAddr::new(destination, ports.destination),
    })
}

/// The IP header of a quoted packet.
struct QuotedHeader {
    protocol: u8,
    source: IpAddr,
    destination: IpAddr,
    /// In bytes.
    length: usize,
}

/// Returns `None` for an invalid header or a later fragment.
fn quoted_v4(bytes: &[u8]) -> Option<QuotedHeader> {
    let header = bytes.first_chunk::<20>()?;
    let address = |offset: usize| Some(IpAddr::V4(Ipv4Addr::from(*header[offset..].first_chunk::<4>()?)));
    let version = header[0] >> 4;
    let length = usize::from(header[0] & 0x0f) * 4;
    let has_fragment_offset = header[6] & 0x1f != 0 || header[7] != 0;
    if version != 4 || length < header.len() || has_fragment_offset {
        return None;
    }
    Some(QuotedHeader { protocol: header[9], source: address(12)?, destination: address(16)?, length })
}

/// Does not parse extension headers.
fn quoted_v6(bytes: &[u8]) -> Option<QuotedHeader> {
    let header = bytes.first_chunk::<40>()?;
    let address = |offset: usize| Some(IpAddr::V6(Ipv6Addr::from(*header[offset..].first_chunk::<16>()?)));
    let version = header[0] >> 4;
    if version != 6 {
        return None;
    }
    Some(QuotedHeader { protocol: header[6], source: address(8)?, destination: address(24)?, length: 40 })
}
