//! Describes test packets and encodes them as frames.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use sluice_abi::kind;
use sluice_plan::protocol::{ICMP, ICMPV6, SCTP, TCP, UDP};

pub const UDP_LITE: u8 = 136;
pub const DCCP: u8 = 33;
/// The protocol numbers of IPv6 extension headers.
pub const EXTENSIONS: [u8; 8] = [0, 43, 44, 51, 60, 135, 139, 140];
pub const SYN: u8 = 2;
pub const DEFAULT_PORTS: Ports = Ports { source: 40_000, destination: 40_001 };
pub const DEFAULT_SOURCE_MAC: u64 = 0x0200_0000_0002;
pub const DEFAULT_DESTINATION_MAC: u64 = 0x0200_0000_0001;
pub const HOP_LIMIT: u8 = 64;
/// ICMP defaults to echo requests, because the failsafe would pass neighbour discovery.
pub const ECHO: u32 = 8 << 8;
/// ICMPv6 type 128, in the encoding of [`Packet::icmp`].
pub const ECHO_V6: u32 = 0x1_8000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    pub source: u16,
    pub destination: u16,
}

/// A well-formed, unfragmented packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packet {
    pub source: IpAddr,
    pub destination: IpAddr,
    pub protocol: u8,
    pub ports: Option<Ports>,
    pub flags: Option<u8>,
    /// `type << 8 | code`, plus 0x1_0000 for ICMPv6.
    pub icmp: Option<u32>,
    pub source_mac: u64,
    pub destination_mac: u64,
    pub hop_limit: u8,
    pub traffic_class: u8,
}

impl Packet {
    pub fn ether_type(&self) -> u16 {
        if self.source.is_ipv4() { 0x0800 } else { 0x86dd }
    }

    /// Returns the length of the IP packet.
    pub fn length(&self) -> u32 {
        (self.network_header() + self.layer4().len()) as u32
    }

    /// Returns the length of the IP header.
    pub fn network_header(&self) -> usize {
        if self.source.is_ipv4() { 20 } else { 40 }
    }

    /// Returns the transport header's length, or `None` for DCCP, whose test header has no valid length
    /// field.
    pub fn transport_header(&self) -> Option<usize> {
        match self.protocol {
            TCP => Some(20),
            UDP | UDP_LITE => Some(8),
            SCTP => Some(12),
            DCCP => None,
            _ if self.icmp.is_some() => Some(8),
            _ => Some(0),
        }
    }

    pub fn frame(&self) -> Vec<u8> {
        let payload = self.layer4();
        // A MAC address is the low six bytes of its number.
        let mut frame =
            [&self.destination_mac.to_be_bytes()[2..], &self.source_mac.to_be_bytes()[2..]].concat();
        frame.extend(self.ether_type().to_be_bytes());
        match (self.source, self.destination) {
            (IpAddr::V4(source), IpAddr::V4(destination)) => {
                let length = (20 + payload.len()) as u16;
                // Version 4, and a header length of five words.
                frame.extend([0x45, self.traffic_class]);
                frame.extend(length.to_be_bytes());
                // The identification, the flag Don't Fragment, the TTL, the protocol and an empty checksum.
                frame.extend([0, 0, 0x40, 0, self.hop_limit, self.protocol, 0, 0]);
                frame.extend(source.octets());
                frame.extend(destination.octets());
            }
            (source, destination) => {
                // Version 6, the traffic class and an empty flow label.
                frame.extend((6 << 28 | u32::from(self.traffic_class) << 20).to_be_bytes());
                frame.extend((payload.len() as u16).to_be_bytes());
                frame.extend([self.protocol, self.hop_limit]);
                frame.extend(crate::addresses::address_bytes(source));
                frame.extend(crate::addresses::address_bytes(destination));
            }
        }
        frame.extend(payload);
        frame
    }

    fn layer4(&self) -> Vec<u8> {
        let mut header = Vec::new();
        if let Some(Ports { source, destination }) = self.ports {
            header.extend(source.to_be_bytes());
            header.extend(destination.to_be_bytes());
        }
        match self.protocol {
            TCP => {
                // The sequence number and the acknowledgment number.
                header.extend([0, 0, 0, 1, 0, 0, 0, 0]);
                // A header length of five words, the flags and the largest window.
                header.extend([0x50, self.flags.unwrap_or(SYN), 0xff, 0xff]);
                // The checksum and the urgent pointer.
                header.extend([0; 4]);
            }
            // A length of eight bytes, and no checksum.
            UDP | UDP_LITE => header.extend([0, 8, 0, 0]),
            SCTP | DCCP => header.extend([0; 8]),
            _ => {}
        }
        if let Some(value) = self.icmp {
            header.extend([(value >> 8) as u8, value as u8, 0, 0, 0, 0, 0, 0]);
        }
        header
    }

    pub fn kind(&self) -> u32 {
        let family = if self.source.is_ipv4() { kind::FAMILY_V4 } else { kind::FAMILY_V6 };
        kind::of(family, kind::WHOLE, false)
    }
}

/// Builds a packet with default values in all fields of its protocol. The default protocol is TCP.
pub fn with_defaults(is_v4: bool, protocol: Option<u8>) -> Packet {
    let protocol = protocol.unwrap_or(TCP);
    Packet {
        source: default_address(is_v4, 1),
        destination: default_address(is_v4, 2),
        protocol,
        ports: has_ports(protocol).then_some(DEFAULT_PORTS),
        flags: (protocol == TCP).then_some(SYN),
        icmp: match (protocol, is_v4) {
            (ICMP, true) => Some(ECHO),
            (ICMPV6, false) => Some(ECHO_V6),
            _ => None,
        },
        source_mac: DEFAULT_SOURCE_MAC,
        destination_mac: DEFAULT_DESTINATION_MAC,
        hop_limit: HOP_LIMIT,
        traffic_class: 0,
    }
}

pub fn has_ports(protocol: u8) -> bool {
    matches!(protocol, TCP | UDP | UDP_LITE | SCTP | DCCP)
}

/// Returns TCP and UDP frames of both IP families, between addresses that are reserved for documentation.
pub fn unmatched_packets() -> Vec<Vec<u8>> {
    let mut frames = Vec::new();
    for is_v4 in [true, false] {
        for protocol in [TCP, UDP] {
            frames.push(with_defaults(is_v4, Some(protocol)).frame());
        }
    }
    frames
}

/// Returns an ARP request, which the failsafe passes by default.
pub fn arp() -> Vec<u8> {
    let mut frame = vec![0xff; 6];
    // The source address, and the EtherType of ARP.
    frame.extend([2, 0, 0, 0, 0, 2, 0x08, 0x06]);
    // Ethernet and IPv4, the lengths of their addresses, and the operation "request".
    frame.extend([0, 1, 0x08, 0, 6, 4, 0, 1]);
    frame.resize(60, 0);
    frame
}

pub fn default_address(is_v4: bool, host: u8) -> IpAddr {
    if is_v4 {
        IpAddr::V4(Ipv4Addr::new(192, 0, 2, host))
    } else {
        IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, u16::from(host)))
    }
}
