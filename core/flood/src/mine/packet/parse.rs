//! Reads a possibly truncated frame by the same rules as the data path.
//!
//! Each function takes the captured `bytes` of a layer and `wire`, the number of bytes that the layer had on the wire.

use std::net::IpAddr;
use std::sync::Arc;

use super::{
    Chain, Content, DCCP, EXTENSIONS, FRAGMENT_HEADER, Fragment, PORTED, Packet, Prefix, Question, SCTP, SYN,
    Syn, TCP, TCP_FLAGS_OFFSET, UDP,
};
use crate::mine::reaction::Reaction;

const VLAN_TAGS: [u16; 3] = [0x8100, 0x88a8, 0x9100];
const MAX_VLAN_TAGS: usize = 2;
const VLAN_TAG_BYTES: usize = 4;
/// The place of the EtherType in a frame without VLAN tags.
const ETHER_TYPE_OFFSET: usize = 12;
const IPV4_HEADER: usize = 20;
const IPV6_HEADER: usize = 40;
/// The parts of the IPv4 header's field for fragments.
const FRAGMENT_OFFSET_MASK: u16 = 0x1fff;
const MORE_FRAGMENTS: u16 = 0x2000;
const MAX_EXTENSIONS: usize = 8;
const HOP_BY_HOP_HEADER: u8 = 0;
const AUTHENTICATION_HEADER: u8 = 51;
const UDP_HEADER: usize = 8;
const ETHER_TYPE_IPV4: u16 = 0x0800;
const ETHER_TYPE_IPV6: u16 = 0x86dd;

/// The lengths of a transport header, in bytes.
struct HeaderLengths {
    /// The part that rules read.
    needed: usize,
    /// The shortest valid header.
    shortest: usize,
    /// This packet's header.
    whole: usize,
}

pub(super) fn ethernet(frame: &[u8], wire: usize) -> Option<Packet> {
    let mut offset = ETHER_TYPE_OFFSET;
    for _ in 0..MAX_VLAN_TAGS {
        if VLAN_TAGS.contains(&u16_at(frame, offset)?) {
            offset += VLAN_TAG_BYTES;
        }
    }
    let ether_type = u16_at(frame, offset)?;
    let ip_start = offset + 2;
    match ether_type {
        ETHER_TYPE_IPV4 => ipv4(&frame[ip_start..], wire - ip_start),
        ETHER_TYPE_IPV6 => ipv6(&frame[ip_start..], wire - ip_start),
        _ => None,
    }
}

fn ipv4(bytes: &[u8], wire: usize) -> Option<Packet> {
    let header = bytes.first_chunk::<IPV4_HEADER>()?;
    let version = header[0] >> 4;
    let header_length = usize::from(header[0] & 0x0f) * 4;
    if version != 4 || header_length < IPV4_HEADER || header_length > wire {
        return None;
    }
    let source = *header[12..].first_chunk::<4>()?;
    let destination = *header[16..].first_chunk::<4>()?;
    let total_length = u16_at(header, 2)?;
    let ttl = header[8];
    let protocol = header[9];
    let mut packet = bare(source.into(), destination.into(), protocol, ttl, total_length);
    let fragment = u16_at(header, 6)?;
    packet.fragment = fragment_kind(fragment & FRAGMENT_OFFSET_MASK, fragment & MORE_FRAGMENTS != 0);
    packet.ip_id = u16_at(header, 4);
    packet.has_ip_options = header_length > IPV4_HEADER;
    let end = usize::from(packet.length).clamp(header_length, wire);
    transport(&mut packet, captured(bytes, header_length, end), end - header_length);
    read_content(&mut packet, captured(bytes, 0, end), header_length, end);
    Some(packet)
}

fn ipv6(bytes: &[u8], wire: usize) -> Option<Packet> {
    let header = bytes.first_chunk::<IPV6_HEADER>()?;
    let version = header[0] >> 4;
    if version != 6 {
        return None;
    }
    let payload_length = usize::from(u16_at(header, 4)?);
    let next_header = header[6];
    let hop_limit = header[7];
    let is_jumbogram = payload_length == 0 && next_header == HOP_BY_HOP_HEADER;
    let length = if is_jumbogram { wire } else { IPV6_HEADER + payload_length };
    let source = *header[8..].first_chunk::<16>()?;
    let destination = *header[24..].first_chunk::<16>()?;
    let stated_length = u16::try_from(length).unwrap_or(u16::MAX);
    let mut packet = bare(source.into(), destination.into(), next_header, hop_limit, stated_length);
    let end = length.min(wire);
    skip_extensions(&mut packet, captured(bytes, 0, end), end);
    packet.has_protocol = !EXTENSIONS.contains(&packet.protocol);
    if packet.has_protocol {
        let start = usize::from(packet.chain.transport_at);
        transport(&mut packet, captured(bytes, start, end), end - start);
        read_content(&mut packet, captured(bytes, 0, end), start, end);
    }
    Some(packet)
}

/// Advances `packet.protocol` and `packet.chain` over every whole extension header.
fn skip_extensions(packet: &mut Packet, bytes: &[u8], wire: usize) -> Option<()> {
    for _ in 0..MAX_EXTENSIONS {
        let number = packet.protocol;
        let start = packet.chain.transport_at;
        let bit = EXTENSIONS.iter().position(|extension| *extension == number)?;
        let offset = usize::from(start);
        let [next, units] = *bytes.get(offset..)?.first_chunk()?;
        let length = match number {
            FRAGMENT_HEADER => 8,
            AUTHENTICATION_HEADER => (u16::from(units) + 2) * 4,
            _ => (u16::from(units) + 1) * 8,
        };
        if offset + usize::from(length) > wire {
            return None;
        }
        if number == FRAGMENT_HEADER {
            let offset_and_flags = u16_at(bytes, offset + 2)?;
            let fragment_offset = offset_and_flags >> 3;
            let has_more = offset_and_flags & 1 != 0;
            packet.chain.fragment_at = Some(start);
            match fragment_kind(fragment_offset, has_more) {
                Fragment::None => {}
                kind => packet.fragment = kind,
            }
        }
        packet.extensions |= 1 << bit;
        packet.protocol = next;
        packet.chain.first_extension.get_or_insert(number);
        packet.chain.protocol_at = start;
        packet.chain.transport_at = start + length;
        if packet.fragment == Fragment::Later {
            break;
        }
    }
    Some(())
}

/// Stores the start of the transport header and of the payload in the packet. A later fragment has neither.
fn transport(packet: &mut Packet, bytes: &[u8], wire: usize) {
    if packet.fragment == Fragment::Later {
        return;
    }
    packet.transport = Prefix::of(bytes);
    let HeaderLengths { needed, shortest, whole } = header_lengths(packet, bytes);
    let is_intact = wire >= shortest && (packet.protocol != TCP || (shortest..=wire).contains(&whole));
    // A first fragment counts with its ports and flags even if the rest of the header is in the next fragment.
    let shortest_start = if packet.protocol == TCP { 16 } else { 4 };
    let is_begun = packet.fragment == Fragment::First && !packet.is_icmp() && wire >= shortest_start;
    packet.has_header = needed > 0 && bytes.len() >= needed && (is_intact || is_begun);
    if is_intact && whole >= shortest {
        packet.payload = Prefix::of(captured(bytes, whole, wire));
        packet.has_data = wire > whole;
    }
}

fn header_lengths(packet: &Packet, bytes: &[u8]) -> HeaderLengths {
    // A header states its length in words of four bytes, in the upper bits of the byte at `offset`.
    let stated_length =
        |offset: usize, shift: u8| bytes.get(offset).map_or(0, |words| usize::from(words >> shift) * 4);
    match packet.protocol {
        TCP => HeaderLengths { needed: 14, shortest: 20, whole: stated_length(12, 4) },
        DCCP => HeaderLengths { needed: 4, shortest: 12, whole: stated_length(4, 0) },
        SCTP => HeaderLengths { needed: 4, shortest: 12, whole: 12 },
        protocol if PORTED.contains(&protocol) => HeaderLengths { needed: 4, shortest: 8, whole: 8 },
        _ if packet.is_icmp() => {
            let shortest = if packet.source.is_ipv4() { 8 } else { 4 };
            HeaderLengths { needed: 2, shortest, whole: 8 }
        }
        _ => HeaderLengths { needed: 0, shortest: 0, whole: 0 },
    }
}

/// Reads the DNS question or the SYN of an IP packet whose transport header is at `start`.
fn read_content(packet: &mut Packet, bytes: &[u8], start: usize, wire: usize) {
    let question = || {
        // The payload ends with the IP packet, or earlier if the UDP header says so.
        let end = wire.min(start + usize::from(u16_at(bytes, start + 4)?));
        Question::parse(captured(bytes, start + UDP_HEADER, end), end.checked_sub(start + UDP_HEADER)?)
    };
    let content = match packet.protocol {
        UDP if packet.has_header => question().map(Content::Question),
        TCP if packet.transport.number(TCP_FLAGS_OFFSET, 1).is_some_and(|flags| flags as u8 & SYN != 0) => {
            Syn::parse(bytes, packet.has_data).map(Content::Syn)
        }
        _ => None,
    };
    packet.content = content.map(Arc::new);
}

/// Returns a packet that has only these fields of its IP header.
fn bare(source: IpAddr, destination: IpAddr, protocol: u8, ttl: u8, length: u16) -> Packet {
    Packet {
        source,
        destination,
        protocol,
        has_protocol: true,
        fragment: Fragment::None,
        length,
        ttl,
        ip_id: None,
        has_ip_options: false,
        extensions: 0,
        chain: Chain::PLAIN,
        has_header: false,
        transport: Prefix::EMPTY,
        payload: Prefix::EMPTY,
        has_data: false,
        content: None,
        reaction: Reaction::Unknown,
        name_exists: None,
    }
}

fn fragment_kind(offset: u16, has_more: bool) -> Fragment {
    match (offset, has_more) {
        (0, false) => Fragment::None,
        (0, true) => Fragment::First,
        _ => Fragment::Later,
    }
}

/// Returns the part of `start..end` that was captured.
fn captured(bytes: &[u8], start: usize, end: usize) -> &[u8] {
    bytes.get(start..end.min(bytes.len())).unwrap_or_default()
}

fn u16_at(bytes: &[u8], offset: usize) -> Option<u16> {
    Some(u16::from_be_bytes(*bytes.get(offset..)?.first_chunk()?))
}
