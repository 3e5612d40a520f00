//! The built-in exception for DHCP (RFC 2131) and DHCPv6 (RFC 8415).

use std::net::Ipv6Addr;

use super::is_link_local;
use crate::packet::dhcp::{CLIENT_MAC, message};
use crate::packet::{Ip, Packet};

const ALL_SERVERS: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 1, 2);
/// The first three bytes of a message: `op`, hardware type Ethernet, address length 6.
const REQUEST: [u8; 3] = [1, 1, 6];
const REPLY: [u8; 3] = [2, 1, 6];
const BROADCAST: [u8; 6] = [0xff; 6];

/// Whether a UDP packet is DHCP of this link.
pub(super) fn is_exempt(ip: &Ip, packet: &Packet, is_egress: bool) -> bool {
    let (Some(ports), Some(macs)) = (packet.ports(), packet.macs) else { return false };
    let is_broadcast = macs.destination == BROADCAST;
    let client = |start: [u8; 3]| {
        let message = packet.frame.get(message(packet)?)?;
        message.starts_with(&start).then(|| &message[CLIENT_MAC])
    };
    match (ports.source, ports.destination) {
        (67, 68) => client(REPLY).is_some_and(|client| is_broadcast || client == macs.destination),
        (68, 67) => {
            client(REQUEST).is_some_and(|client| is_broadcast || (is_egress && client == macs.source))
        }
        (547, 546) => is_link_local(ip.destination),
        (546, 547) => ip.destination == ALL_SERVERS,
        _ => false,
    }
}
