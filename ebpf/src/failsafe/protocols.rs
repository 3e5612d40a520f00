//! The built-in exceptions for link and routing protocols.
//!
//! A TTL of 255 proves that a packet was sent on the link (RFC 5082). A TTL of 1 proves nothing, since a remote sender can
//! choose its TTL, so those protocols also need an address that routers do not forward.

use sluice_abi::{TOO_BIG_V4, TOO_BIG_V6, exempt, kind};

use super::{is_to_node, passes_rate_limit};
use crate::constants::{exempts, is_egress};
use crate::frame::Frame;
use crate::packet::connection::{ESTABLISHED, HAS_SOCKET};
use crate::packet::{Packet, ether_type};

const BFD_PORT: u32 = 3784;
/// Only a packet that no router has forwarded can arrive with this TTL.
const ON_LINK_TTL: u32 = 255;
/// ICMPv6 types. Those of neighbour discovery go from the router solicitation to the redirect.
const MLD_QUERY: u32 = 130;
const MLD_DONE: u32 = 132;
const NDP_FIRST_TYPE: u32 = 133;
const NDP_LAST_TYPE: u32 = 137;
const MLD_V2_REPORT: u32 = 143;
/// The group addresses that bridges do not forward (IEEE 802.1Q).
const FIRST_BRIDGE_GROUP: u64 = 0x0180_c200_0000;
const LAST_BRIDGE_GROUP: u64 = 0x0180_c200_000f;
/// The IS-IS groups of level 1, level 2 (ISO 10589) and point-to-point links (RFC 5309).
const ISIS_LEVEL_1: u64 = 0x0180_c200_0014;
const ISIS_LEVEL_2: u64 = 0x0180_c200_0015;
const ISIS_POINT_TO_POINT: u64 = 0x0900_2b00_0005;
/// The group address of the heartbeats by which nodes elect the one that answers ARP and NDP for a VIP.
const HEARTBEAT_GROUP: u64 = 0x0353_4c55_4345;

#[inline(always)]
pub fn is_link_protocol(frame: Frame, packet: &Packet) -> bool {
    let destination = frame.read::<u64>(0).map_or(0, |bytes| u64::from_be(bytes) >> 16);
    let is_to_bridges = matches!(destination, FIRST_BRIDGE_GROUP..=LAST_BRIDGE_GROUP);
    match packet.ether_type {
        ether_type::ARP => exempts(exempt::ARP),
        ether_type::HEARTBEAT => exempts(exempt::ARP) && destination == HEARTBEAT_GROUP,
        ether_type::EAPOL => exempts(exempt::EAPOL),
        ether_type::SLOW => exempts(exempt::LACP) && is_to_bridges,
        ether_type::LLDP => exempts(exempt::LLDP) && is_to_bridges,
        length if length < ether_type::FIRST || length == ether_type::LONG => match destination {
            ISIS_LEVEL_1 | ISIS_LEVEL_2 | ISIS_POINT_TO_POINT => exempts(exempt::ISIS),
            _ => exempts(exempt::STP) && is_to_bridges,
        },
        _ => false,
    }
}

/// Neighbour discovery (RFC 4861) is never fragmented (RFC 6980). MLD comes from a link-local or the unspecified
/// address (RFC 3810, RFC 3590).
#[inline(always)]
pub fn is_neighbour_or_listener_discovery(packet: &Packet) -> bool {
    if !packet.has_icmp_header() {
        return false;
    }
    // This is the type, without the code and the bit that marks ICMPv6.
    match packet.icmp >> 8 & 0xff {
        NDP_FIRST_TYPE..=NDP_LAST_TYPE if exempts(exempt::NDP) => {
            packet.hop_limit == ON_LINK_TTL && packet.fragment == kind::WHOLE
        }
        MLD_QUERY..=MLD_DONE | MLD_V2_REPORT if exempts(exempt::MLD) => {
            let is_unspecified = packet.source[0] | packet.source[1] == 0;
            packet.hop_limit == 1
                && is_to_multicast(packet)
                && (is_link_local(packet.source) || is_unspecified)
        }
        _ => false,
    }
}

/// Whether this is an incoming error of path MTU discovery (RFC 1191, RFC 8201).
#[inline(always)]
pub fn is_too_big(packet: &Packet) -> bool {
    const IS_ICMPV6: u32 = 0x1_0000;
    !is_egress() && (packet.icmp == TOO_BIG_V4 as u32 || packet.icmp == IS_ICMPV6 | TOO_BIG_V6 as u32)
}

#[inline(always)]
pub fn is_about_own_connection(packet: &Packet) -> bool {
    packet.connection & (ESTABLISHED | HAS_SOCKET) != 0 && is_to_node(packet) && passes_rate_limit(packet)
}

#[inline(always)]
pub fn is_igmp(packet: &Packet) -> bool {
    packet.family == kind::FAMILY_V4 && packet.hop_limit == 1 && is_to_multicast(packet)
}

/// Single-hop BFD (RFC 5881). The source port is not checked, because some daemons use any ephemeral port.
#[inline(always)]
pub fn is_bfd(packet: &Packet) -> bool {
    packet.destination_port == BFD_PORT && packet.hop_limit == ON_LINK_TTL && is_to_node(packet)
}

/// keepalived can use another multicast group than the standard one, or the node's own address.
#[inline(always)]
pub fn is_vrrp(packet: &Packet) -> bool {
    packet.hop_limit == ON_LINK_TTL && (is_to_multicast(packet) || is_to_node(packet))
}

/// Neighbours also exchange unicast packets (RFC 2328, 8.1). OSPFv3 sends them from a link-local address (RFC 5340, A.1).
/// IPv4 has only the TTL to go by, hence the rate limit.
#[inline(always)]
pub fn is_ospf(packet: &Packet) -> bool {
    if packet.hop_limit == 1 && is_to_ospf_routers(packet) {
        return true;
    }
    let is_neighbour =
        if packet.family == kind::FAMILY_V4 { packet.hop_limit == 1 } else { is_link_local(packet.source) };
    is_neighbour && is_to_node(packet) && passes_rate_limit(packet)
}

/// Whether the destination is 224.0.0.5, 224.0.0.6, ff02::5 or ff02::6.
#[inline(always)]
fn is_to_ospf_routers(packet: &Packet) -> bool {
    let [high, low] = packet.destination;
    // This is the distance from 224.0.0.0 (in its mapped form) or from ff02::.
    let group = match high {
        0 if packet.family == kind::FAMILY_V4 => low.wrapping_sub(0xffff_e000_0000),
        0xff02_0000_0000_0000 => low,
        _ => 0,
    };
    group == 5 || group == 6
}

/// Whether the destination is in 224.0.0.0/4 or ff00::/8.
#[inline(always)]
fn is_to_multicast(packet: &Packet) -> bool {
    let [high, low] = packet.destination;
    if packet.family == kind::FAMILY_V4 { low as u32 >> 28 == 0xe } else { high >> 56 == 0xff }
}

/// Whether the address is in fe80::/10.
#[inline(always)]
pub fn is_link_local([high, _]: [u64; 2]) -> bool {
    high >> 54 == 0xfe80 >> 6
}
