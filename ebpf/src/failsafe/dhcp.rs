//! The built-in exception for DHCP and DHCPv6.
//!
//! A DHCP server may be anywhere behind a router, so the source address cannot identify it. A unicast message must carry
//! the client's MAC address instead, which a remote sender does not know.

use sluice_abi::{Feature, kind};

use super::protocols::is_link_local;
use crate::constants::enabled;
use crate::frame::Frame;
use crate::packet::Packet;

const SERVER_PORT: u32 = 67;
const CLIENT_PORT: u32 = 68;
const SERVER_PORT_V6: u32 = 547;
const CLIENT_PORT_V6: u32 = 546;
/// ff02::1:2, all relay agents and servers (RFC 8415, 7.1).
const SERVERS_V6: [u64; 2] = [0xff02_0000_0000_0000, 0x1_0002];

const UDP_HEADER_BYTES: u32 = 8;
/// The fixed fields and the magic cookie (RFC 2131, 2 and 3).
const MIN_MESSAGE_BYTES: u32 = 240;
/// The first three bytes of a message: `op`, hardware type Ethernet, address length 6.
const REQUEST: u64 = 0x01_01_06;
const REPLY: u64 = 0x02_01_06;
/// Offset of `chaddr`, the client's MAC address.
const CLIENT_MAC_OFFSET: u32 = 28;
const SOURCE_MAC_OFFSET: u32 = 6;
const BROADCAST: u64 = 0xffff_ffff_ffff;

#[inline(always)]
pub fn is_dhcp(frame: Frame, packet: &Packet) -> bool {
    let is_v4 = packet.family == kind::FAMILY_V4;
    match (packet.source_port, packet.destination_port) {
        (SERVER_PORT, CLIENT_PORT) => is_v4 && is_message(frame, packet, REPLY),
        (CLIENT_PORT, SERVER_PORT) => is_v4 && is_message(frame, packet, REQUEST),
        (SERVER_PORT_V6, CLIENT_PORT_V6) => is_link_local(packet.destination),
        (CLIENT_PORT_V6, SERVER_PORT_V6) => {
            packet.destination[0] == SERVERS_V6[0] && packet.destination[1] == SERVERS_V6[1]
        }
        _ => false,
    }
}

/// Accepts a broadcast, a reply that is sent to the client's MAC address, and an outgoing request that comes from that address.
#[inline(always)]
fn is_message(frame: Frame, packet: &Packet, expected_start: u64) -> bool {
    let message = packet.transport + UDP_HEADER_BYTES;
    // The shift leaves the first three of the six bytes.
    if message + MIN_MESSAGE_BYTES > packet.end || six_bytes(frame, message) >> 24 != expected_start {
        return false;
    }
    let destination = six_bytes(frame, 0);
    if destination == BROADCAST {
        return true;
    }
    let client = six_bytes(frame, message + CLIENT_MAC_OFFSET);
    if expected_start == REPLY {
        return client == destination;
    }
    enabled(Feature::Egress) && client == six_bytes(frame, SOURCE_MAC_OFFSET)
}

/// Reads a big-endian number from any buffer of the frame. The caller has checked that the frame is long enough.
#[inline(always)]
fn six_bytes(frame: Frame, offset: u32) -> u64 {
    let mut bytes = 0u64;
    frame.load(offset, (&raw mut bytes).cast(), 6);
    u64::from_be(bytes) >> 16
}
