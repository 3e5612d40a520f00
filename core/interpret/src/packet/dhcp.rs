//! Locates a DHCP message (RFC 2131) in a packet.

use std::ops::Range;

use super::{Packet, protocol};

pub(crate) const DHCP_SERVER_PORT: u16 = 67;
pub(crate) const DHCP_CLIENT_PORT: u16 = 68;

/// The fixed fields and the magic cookie.
const MIN_MESSAGE_BYTES: usize = 240;
/// The position of `chaddr` in a message.
pub(crate) const CLIENT_MAC: Range<usize> = 28..34;

/// Returns the end of the bytes that the failsafe reads behind the UDP header, if it reads any.
pub(crate) fn reads_to(packet: &Packet) -> Option<usize> {
    Some(message(packet)?.start + CLIENT_MAC.end)
}

/// Returns the position of the payload if it could be a DHCP message by its ports and length.
pub(crate) fn message(packet: &Packet) -> Option<Range<usize>> {
    if packet.protocol != Some(protocol::UDP) {
        return None;
    }
    let ports = packet.ports()?;
    let has_ports = matches!(
        (ports.source, ports.destination),
        (DHCP_SERVER_PORT, DHCP_CLIENT_PORT) | (DHCP_CLIENT_PORT, DHCP_SERVER_PORT)
    );
    let payload = packet.layers.payload?..packet.layers.end?;
    (has_ports && packet.ip?.source.is_ipv4() && payload.len() >= MIN_MESSAGE_BYTES).then_some(payload)
}
