//! The answers of the action Reject. Some packets must get none (RFC 1122, 3.2.2; RFC 4443, 2.4; RFC 9293, 3.10.7.1).

use std::net::IpAddr;

use sluice_policy::Action;

use crate::packet::{Fragment, Packet, Transport};

const RST: u8 = 0x04;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// A TCP segment with the flag RST.
    Reset,
    /// An ICMP or ICMPv6 error.
    PortUnreachable,
}

/// Returns the answer to a packet that gets this action.
pub(crate) fn answer(action: Action, packet: &Packet) -> Option<Rejection> {
    let has_transport_header = matches!(packet.fragment, Fragment::Whole | Fragment::First { tiny: false });
    if action != Action::Reject || packet.malformed || !has_transport_header {
        return None;
    }
    let macs = packet.macs?;
    let ip = packet.ip?;
    if is_group(macs.source)
        || is_group(macs.destination)
        || !is_unicast(ip.source)
        || !is_unicast(ip.destination)
    {
        return None;
    }

    match packet.transport {
        // A reset acknowledges the whole segment, and a fragment does not tell its length.
        Transport::Tcp { flags, .. } if flags & RST != 0 || packet.fragment != Fragment::Whole => None,
        Transport::Tcp { .. } => Some(Rejection::Reset),
        Transport::Icmp { icmp_type, .. } if !is_informational(ip.source, icmp_type) => None,
        Transport::Icmp { .. } | Transport::Ported(_) | Transport::None => Some(Rejection::PortUnreachable),
    }
}

fn is_group(mac: [u8; 6]) -> bool {
    mac[0] & 1 == 1
}

/// Whether the address stands for a single host on a network.
fn is_unicast(address: IpAddr) -> bool {
    let is_reserved = match address {
        IpAddr::V4(address) => matches!(address.octets(), [0 | 240..=255, ..]),
        IpAddr::V6(address) => address.is_unspecified() || address.to_ipv4_mapped().is_some(),
    };
    !is_reserved && !address.is_loopback() && !address.is_multicast()
}

/// Whether a message from this address is certainly neither an error nor a redirect.
fn is_informational(source: IpAddr, icmp_type: u8) -> bool {
    const REDIRECT_V6: u8 = 137;
    match source {
        // The requests and replies for echo, timestamps, information and address masks.
        IpAddr::V4(_) => matches!(icmp_type, 0 | 8 | 13..=18),
        IpAddr::V6(_) => icmp_type >= 128 && icmp_type != REDIRECT_V6,
    }
}
