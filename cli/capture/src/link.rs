//! Converts the packets of each supported link type to Ethernet frames.

use crate::frame::{Frame, Packet};

pub(crate) const ETHERNET: u16 = 1;
const LINUX_COOKED: u16 = 113;
const LINUX_COOKED_V2: u16 = 276;
/// LINKTYPE_RAW, the two numbers that older systems wrote for it, LINKTYPE_IPV4 and LINKTYPE_IPV6.
const RAW_IP: [u16; 5] = [101, 12, 14, 228, 229];

const ETHERNET_HEADER_BYTES: usize = 14;
const IPV4: u16 = 0x0800;
const IPV6: u16 = 0x86dd;
/// Smaller values are lengths in an Ethernet header, and Linux's own protocol numbers in a cooked header.
const MIN_ETHER_TYPE: u16 = 0x0600;
/// Linux's number for an IEEE 802.2 frame, whose Ethernet header has a length instead of an EtherType.
const LLC: u16 = 4;
/// The packet type of a cooked header for a broadcast.
const BROADCAST: u8 = 1;
/// The longest standard frame with a VLAN tag.
const MAX_STANDARD_FRAME_BYTES: usize = 1518;
/// The largest length that an IEEE 802.3 header can state.
const MAX_LLC_PAYLOAD_BYTES: u32 = 1500;
const MAC_BYTES: u16 = 6;
/// The EtherTypes of an 802.1Q tag and an 802.1ad tag.
const VLAN_TYPES: [u16; 2] = [0x8100, 0x88a8];
const VLAN_TAG_BYTES: usize = 4;
const MAX_VLAN_TAGS: usize = 2;
const TCP: u8 = 6;

/// The parts of another link type's header that an Ethernet header needs.
struct LinkHeader<'a> {
    length: usize,
    protocol: u16,
    is_broadcast: bool,
    source_mac: Option<&'a [u8]>,
}

/// Returns `None` for another link type, and for a packet that Ethernet could not carry.
pub(crate) fn to_ethernet(packet: &Packet) -> Option<Frame> {
    let data = &packet.data[..];
    let header = match packet.link_type {
        ETHERNET => return Some(Frame::new(data, packet.length, packet.time)),
        LINUX_COOKED => cooked_header(data)?,
        LINUX_COOKED_V2 => cooked_v2_header(data)?,
        link_type if RAW_IP.contains(&link_type) => raw_ip_header(data)?,
        _ => return None,
    };

    let payload_length = packet.length.saturating_sub(header.length as u32);
    let ether_type = match header.protocol {
        MIN_ETHER_TYPE.. => header.protocol,
        // Netlink messages use small protocol numbers too, but have no sender address.
        LLC if header.source_mac.is_some() => payload_length.min(MAX_LLC_PAYLOAD_BYTES) as u16,
        _ => return None,
    };

    // The header has the destination MAC, the source MAC and the EtherType. An unknown address stays zero.
    let mut bytes = vec![0; ETHERNET_HEADER_BYTES];
    if header.is_broadcast {
        bytes[..6].fill(0xff);
    }
    if let Some(source_mac) = header.source_mac {
        bytes[6..12].copy_from_slice(source_mac);
    }
    bytes[12..].copy_from_slice(&ether_type.to_be_bytes());
    bytes.extend_from_slice(&data[header.length..]);
    Some(Frame::new(&bytes, payload_length.saturating_add(ETHERNET_HEADER_BYTES as u32), packet.time))
}

/// Reads the header of LINKTYPE_LINUX_SLL. Its fields, with their sizes in bytes, are the packet type (2), the device
/// type (2), the address length (2), the address (8) and the protocol (2).
fn cooked_header(data: &[u8]) -> Option<LinkHeader<'_>> {
    let header = data.get(..16)?;
    let address_length = read_u16(header, 4);
    Some(LinkHeader {
        length: header.len(),
        protocol: read_u16(header, 14),
        is_broadcast: header[1] == BROADCAST,
        source_mac: (address_length == MAC_BYTES).then_some(&header[6..12]),
    })
}

/// Reads the header of LINKTYPE_LINUX_SLL2. Its fields, with their sizes in bytes, are the protocol (2), padding (2), the
/// interface index (4), the device type (2), the packet type (1), the address length (1) and the address (8).
fn cooked_v2_header(data: &[u8]) -> Option<LinkHeader<'_>> {
    let header = data.get(..20)?;
    let address_length = u16::from(header[11]);
    Some(LinkHeader {
        length: header.len(),
        protocol: read_u16(header, 0),
        is_broadcast: header[10] == BROADCAST,
        source_mac: (address_length == MAC_BYTES).then_some(&header[12..18]),
    })
}

/// A raw IP packet has no link header, so its IP version gives the protocol.
fn raw_ip_header(data: &[u8]) -> Option<LinkHeader<'_>> {
    let ip_version = data.first()? >> 4;
    let protocol = if ip_version == 6 { IPV6 } else { IPV4 };
    Some(LinkHeader { length: 0, protocol, is_broadcast: false, source_mac: None })
}

/// Fills in the IP length of a merged TCP packet (TSO, BIG TCP), which a capture shows as 0. The segments on the wire had
/// valid lengths, so rules apply to them.
pub(crate) fn restore_merged_length(frame: &mut Frame) {
    let may_be_merged = frame.bytes.len() > MAX_STANDARD_FRAME_BYTES;
    if !may_be_merged {
        return;
    }
    let Some(offsets) = IpOffsets::of(&frame.bytes) else { return };
    // A packet that is too long for the field keeps its 0, which the tc hooks understand.
    let Ok(length) = u16::try_from(frame.bytes.len() - offsets.counted_from) else { return };

    let lacks_length = read_u16(&frame.bytes, offsets.length_field) == 0;
    if lacks_length && frame.bytes[offsets.protocol_field] == TCP {
        frame.bytes[offsets.length_field..offsets.length_field + 2].copy_from_slice(&length.to_be_bytes());
    }
}

/// Offsets from the start of an Ethernet frame.
struct IpOffsets {
    length_field: usize,
    protocol_field: usize,
    /// The first byte that the length field counts.
    counted_from: usize,
}

impl IpOffsets {
    /// Skips up to two VLAN tags. The frame must be long enough for them.
    fn of(frame: &[u8]) -> Option<IpOffsets> {
        let ether_type_before = |offset: usize| read_u16(frame, offset - 2);
        let mut ip = ETHERNET_HEADER_BYTES;
        for _ in 0..MAX_VLAN_TAGS {
            if VLAN_TYPES.contains(&ether_type_before(ip)) {
                ip += VLAN_TAG_BYTES;
            }
        }
        match ether_type_before(ip) {
            IPV4 => Some(IpOffsets { length_field: ip + 2, protocol_field: ip + 9, counted_from: ip }),
            IPV6 => Some(IpOffsets { length_field: ip + 4, protocol_field: ip + 6, counted_from: ip + 40 }),
            _ => None,
        }
    }
}

fn read_u16(bytes: &[u8], offset: usize) -> u16 {
    u16::from_be_bytes([bytes[offset], bytes[offset + 1]])
}
