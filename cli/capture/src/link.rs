//! Converts the packets of each supported link type to Ethernet frames.

use crate::frame::{Frame, Packet};

pub(crate) const ETHERNET: u16 = 1;
const LINUX_COOKED: u16 = 113;
const LINUX_COOKED_V2: u16 = 276;
/// LINKTYPE_RAW, the two numbers that older systems wrote for it, LINKTYPE_IPV4 and LINKTYPE_IPV6.
const RAW_IP: [u16; 5] = [101, 12, 14, 228, 229];

const HEADER: usize = 14;
const IPV4: u16 = 0x0800;
const IPV6: u16 = 0x86dd;
/// Smaller values are lengths in an Ethernet header, and Linux's own protocol numbers in a cooked header.
const MIN_ETHER_TYPE: u16 = 0x0600;
/// Linux's number for an IEEE 802.2 frame, whose Ethernet header has a length instead of an EtherType.
const LLC: u16 = 4;
/// The packet type of a cooked header for a broadcast.
const BROADCAST: u8 = 1;
/// The longest standard frame with a VLAN tag.
const MAX_STANDARD_FRAME: usize = 1518;
const TCP: u8 = 6;

/// Returns `None` for another link type, and for a packet that Ethernet could not carry.
pub(crate) fn to_ethernet(packet: &Packet) -> Option<Frame> {
    let data = &packet.data[..];
    let word = |at: usize| Some(u16::from_be_bytes(*data.get(at..)?.first_chunk()?));
    // The length of the link header, the protocol, and for a cooked header the packet type and the sender's address.
    let (skipped, protocol, cooked) = match packet.link_type {
        ETHERNET => return Some(Frame::new(data, packet.length, packet.time)),
        LINUX_COOKED => (16, word(14)?, Some((data[1], word(4)?, 6))),
        LINUX_COOKED_V2 if data.len() >= 20 => (20, word(0)?, Some((data[10], data[11].into(), 12))),
        raw if RAW_IP.contains(&raw) => (0, if data.first()? >> 4 == 6 { IPV6 } else { IPV4 }, None),
        _ => return None,
    };
    let payload_length = packet.length.saturating_sub(skipped as u32);
    let ether_type = match protocol {
        MIN_ETHER_TYPE.. => protocol,
        // Netlink messages use small protocol numbers too, but have no sender address.
        LLC if cooked.is_some_and(|(_, address_length, _)| address_length == 6) => {
            payload_length.min(1500) as u16
        }
        _ => return None,
    };
    let mut bytes = vec![0; HEADER];
    if let Some((packet_type, address_length, address_at)) = cooked {
        if packet_type == BROADCAST {
            bytes[..6].fill(0xff);
        }
        if address_length == 6 {
            bytes[6..12].copy_from_slice(&data[address_at..address_at + 6]);
        }
    }
    bytes[12..].copy_from_slice(&ether_type.to_be_bytes());
    bytes.extend_from_slice(&data[skipped..]);
    Some(Frame::new(&bytes, payload_length.saturating_add(HEADER as u32), packet.time))
}

/// Fills in the IP length of a merged TCP packet (TSO, BIG TCP), which a capture shows as 0. The segments on the wire had
/// valid lengths, so rules apply to them.
pub(crate) fn restore_merged_length(frame: &mut Frame) {
    if frame.bytes.len() <= MAX_STANDARD_FRAME {
        return;
    }
    let word = |at: usize| u16::from_be_bytes([frame.bytes[at], frame.bytes[at + 1]]);
    let tags = [12, 16].into_iter().take_while(|at| matches!(word(*at), 0x8100 | 0x88a8)).count();
    let ip = HEADER + 4 * tags;
    let (length_at, protocol_at, counted_from) = match word(ip - 2) {
        IPV4 => (ip + 2, ip + 9, ip),
        IPV6 => (ip + 4, ip + 6, ip + 40),
        _ => return,
    };
    // A longer packet keeps its 0, which the tc hooks understand.
    if let Ok(length) = u16::try_from(frame.bytes.len() - counted_from)
        && word(length_at) == 0
        && frame.bytes[protocol_at] == TCP
    {
        frame.bytes[length_at..length_at + 2].copy_from_slice(&length.to_be_bytes());
    }
}
