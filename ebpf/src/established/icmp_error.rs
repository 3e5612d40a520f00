//! Finds the connection of an ICMP error from the packet that it quotes (RFC 792, RFC 4443). Extension
//! headers in the quoted packet are not parsed.

use sluice_abi::kind;

use super::Connection;
use crate::frame::{Frame, OFFSET_MASK};
use crate::packet::{Packet, mapped};

/// Bytes of the ICMP or ICMPv6 header before the quoted packet.
const ICMP_HEADER: u32 = 8;
const PORTS_BYTES: u32 = 4;
const IPV6_HEADER: u32 = 40;
const FRAGMENT_OFFSET: u16 = 0x1fff;

#[derive(Clone, Copy)]
#[repr(C, packed)]
struct V4 {
    /// The version, and the header length in 32-bit words.
    version: u8,
    class: u8,
    length: u16,
    identification: u16,
    fragment: u16,
    ttl: u8,
    protocol: u8,
    checksum: u16,
    source: u32,
    destination: u32,
}

#[derive(Clone, Copy)]
#[repr(C, packed)]
struct V6 {
    version: u8,
    rest: [u8; 3],
    length: u16,
    next_header: u8,
    hop_limit: u8,
    source: [u64; 2],
    destination: [u64; 2],
}

/// The fields of the quoted IP header.
struct Quoted {
    protocol: u32,
    source: [u64; 2],
    destination: [u64; 2],
    /// The length of the header.
    length: u32,
}

/// Returns the connection of the quoted packet, or `None` unless this is an ICMP error about a packet that its destination sent.
#[inline(always)]
pub fn connection(frame: Frame, packet: &Packet) -> Option<Connection> {
    if !is_error(packet.icmp) {
        return None;
    }
    let offset = packet.transport + ICMP_HEADER;
    let quoted =
        if packet.family == kind::FAMILY_V6 { read_ipv6(frame, offset)? } else { read_ipv4(frame, offset)? };
    let ports_offset = offset + quoted.length;
    if quoted.source != packet.destination || ports_offset + PORTS_BYTES > packet.end {
        return None;
    }
    let [local_port, remote_port] = frame.read::<[u16; 2]>(ports_offset as usize & OFFSET_MASK)?;
    Some(Connection {
        family: packet.family,
        protocol: quoted.protocol,
        remote: quoted.destination,
        local: packet.destination,
        remote_port: u16::from_be(remote_port),
        local_port: u16::from_be(local_port),
    })
}

/// Matches destination unreachable, time exceeded, parameter problem and IPv6's packet too big. IPv4 reports
/// the last as destination unreachable.
#[inline(always)]
fn is_error(icmp: u32) -> bool {
    const UNREACHABLE: u32 = 3;
    const TIME_EXCEEDED: u32 = 11;
    const PARAMETER_PROBLEM: u32 = 12;
    const FIRST_V6_ERROR: u32 = 0x101;
    const LAST_V6_ERROR: u32 = 0x104;
    // The shift removes the code, and leaves a value of `icmp_type`.
    matches!(icmp >> 8, UNREACHABLE | TIME_EXCEEDED | PARAMETER_PROBLEM | FIRST_V6_ERROR..=LAST_V6_ERROR)
}

#[inline(always)]
fn read_ipv4(frame: Frame, offset: u32) -> Option<Quoted> {
    let header = frame.read::<V4>(offset as usize & OFFSET_MASK)?;
    let length = (header.version & 0x0f) as u32 * 4;
    let is_later_fragment = u16::from_be(header.fragment) & FRAGMENT_OFFSET != 0;
    if header.version >> 4 != 4 || length < size_of::<V4>() as u32 || is_later_fragment {
        return None;
    }
    Some(Quoted {
        protocol: header.protocol as u32,
        source: mapped(u32::from_be(header.source)),
        destination: mapped(u32::from_be(header.destination)),
        length,
    })
}

#[inline(always)]
fn read_ipv6(frame: Frame, offset: u32) -> Option<Quoted> {
    const { assert!(size_of::<V6>() == IPV6_HEADER as usize) };
    let header = frame.read::<V6>(offset as usize & OFFSET_MASK)?;
    let halves = |[high, low]: [u64; 2]| [u64::from_be(high), u64::from_be(low)];
    if header.version >> 4 != 6 {
        return None;
    }
    Some(Quoted {
        protocol: header.next_header as u32,
        source: halves(header.source),
        destination: halves(header.destination),
        length: IPV6_HEADER,
    })
}
