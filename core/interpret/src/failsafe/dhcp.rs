//! The built-in exception for DHCP (RFC 2131) and DHCPv6 (RFC 8415).

use std::net::Ipv6Addr;

use super::is_link_local;
use crate::packet::dhcp::{CLIENT_MAC, DHCP_CLIENT_PORT, DHCP_SERVER_PORT, message};
use crate::packet::{Ip, Packet};

const DHCPV6_SERVER_PORT: u16 = 547;
const DHCPV6_CLIENT_PORT: u16 = 546;
const ALL_SERVERS: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 1, 2);
/// The first three bytes of a message: `op`, hardware type Ethernet, address length 6.
const REQUEST: [u8; 3] = [1, 1, 6];
const REPLY: [u8; 3] = [2, 1, 6];
const BROADCAST: [u8; 6] = [0xff; 6];

/// Whether a UDP packet is DHCP of this link.
pub(super) fn is_exempt(ip: &Ip, packet: &Packet, is_egress: bool) -> bool {
    let (Some(ports), Some(macs)) = (packet.ports(), packet.macs) else { return false };
    let is_broadcast = macs.destination == BROADCAST;
    // Returns the client address of a message that begins with these bytes.
    let client_mac = |start: [u8; 3]| {
        let message = packet.frame.get(message(packet)?)?;
        message.starts_with(&start).then(|| &message[CLIENT_MAC])
    };
    match (ports.source, ports.destination) {
        (DHCP_SERVER_PORT, DHCP_CLIENT_PORT) => {
            client_mac(REPLY).is_some_and(|client| is_broadcast || client == macs.destination)
        }
        (DHCP_CLIENT_PORT, DHCP_SERVER_PORT) => {
            client_mac(REQUEST).is_some_and(|client| is_broadcast || (is_egress && client == macs.source))
        }
        (DHCPV6_SERVER_PORT, DHCPV6_CLIENT_PORT) => is_link_local(ip.destination),
        (DHCPV6_CLIENT_PORT, DHCPV6_SERVER_PORT) => ip.destination == ALL_SERVERS,
        _ => false,
    }
}
