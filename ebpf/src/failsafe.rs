//! The failsafe: traffic that passes before every rule, because the network or the node's management depends on it.

mod dhcp;
mod protocols;
mod rate;

use sluice_abi::{
    ControlPeer, Feature, MAX_FAILSAFE_PORTS, MAX_FAILSAFE_SOURCES, NodeAddress, Stat, exempt, failsafe_bit,
};

use crate::barrier::opaque;
use crate::branchless::is_zero;
use crate::constants::{self, enabled, exempts, failsafe_open, failsafe_port, failsafe_source};
use crate::count::count_stat;
use crate::flow_table::reply::note_reply;
use crate::frame::{Context, Frame};
use crate::maps::{NODE_ADDRS, PEER_PORTS, PEERS};
use crate::packet::{Packet, SPECIAL, ether_type, protocol};

const SYN: u32 = 0x02;
const ACK: u32 = 0x10;
/// The argument with which `rate::has_token` also takes the token.
#[cfg(not(feature = "tc"))]
const TAKES_TOKEN: bool = true;

/// A cheap prefilter that excludes most TCP and UDP packets by their ports and flags.
#[inline(always)]
pub fn may_be_failsafe(packet: &Packet) -> bool {
    match packet.protocol {
        protocol::TCP | protocol::UDP => {
            constants::may_be_failsafe(packet.destination_port)
                || (enabled(Feature::Egress) && constants::may_be_failsafe(packet.source_port))
                || may_be_from_peer(packet)
        }
        _ => true,
    }
}

/// A cheap prefilter that excludes most replies, because no control peer uses their port.
#[inline(always)]
fn may_be_from_peer(packet: &Packet) -> bool {
    packet.protocol == protocol::TCP
        && (enabled(Feature::Egress) || packet.tcp_flags & ACK != 0)
        && PEER_PORTS.get(0).is_some_and(|ports| *ports & failsafe_bit(remote(packet).port) != 0)
}

/// One end of a connection.
struct Endpoint {
    address: [u64; 2],
    port: u32,
}

/// Returns this node's end: the source at egress, otherwise the destination.
#[inline(always)]
fn local(packet: &Packet) -> Endpoint {
    if enabled(Feature::Egress) {
        Endpoint { address: packet.source, port: packet.source_port }
    } else {
        Endpoint { address: packet.destination, port: packet.destination_port }
    }
}

#[inline(always)]
fn remote(packet: &Packet) -> Endpoint {
    if enabled(Feature::Egress) {
        Endpoint { address: packet.destination, port: packet.destination_port }
    } else {
        Endpoint { address: packet.source, port: packet.source_port }
    }
}

/// Notes whether an incoming segment belongs to an established connection, because those have their own rate limit.
#[inline(always)]
pub fn note_connection(context: *mut Context, packet: &mut Packet) {
    let is_noted = enabled(Feature::Established) && !enabled(Feature::Egress);
    if is_noted && packet.protocol == protocol::TCP && packet.tcp_flags & SYN == 0 {
        note_reply(context, packet);
    }
}

/// Returns 1 if the packet passes at once. A packet that must first meet the defences gets `DEFENDED_FAILSAFE` instead.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn failsafe(context: *mut Context, packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Failsafe) || packet.malformed != 0 || packet.is_later_fragment() {
        return 0;
    }

    let frame = Frame::new(context);
    let passes = match packet.ether_type {
        ether_type::IPV4 | ether_type::IPV6 => is_exempt_ip(frame, packet),
        _ => protocols::is_link_protocol(frame, packet),
    };
    #[cfg(not(feature = "tc"))]
    if passes && constants::defends_failsafe() && is_at_open_port(packet) {
        packet.connection |= crate::packet::connection::DEFENDED_FAILSAFE;
        return 0;
    }
    passes as u32
}

/// Whether a live packet goes to a failsafe port that every source may reach.
#[inline(always)]
pub fn is_at_open_port(packet: &Packet) -> bool {
    packet.test_run == 0
        && packet.destination_port & SPECIAL == 0
        && matching_ports(packet) & failsafe_open() as u64 != 0
}

#[inline(always)]
fn is_exempt_ip(frame: Frame, packet: &Packet) -> bool {
    match packet.protocol {
        protocol::TCP | protocol::UDP if packet.destination_port & SPECIAL != 0 => false,
        protocol::TCP => is_for_node(packet),
        protocol::UDP => {
            (exempts(exempt::DHCP) && dhcp::is_dhcp(frame, packet))
                || (exempts(exempt::BFD) && protocols::is_bfd(packet))
                || is_for_node(packet)
        }
        protocol::ICMPV6 => protocols::is_neighbour_or_listener_discovery(packet),
        protocol::IGMP => exempts(exempt::IGMP) && protocols::is_igmp(packet),
        protocol::VRRP => exempts(exempt::VRRP) && protocols::is_vrrp(packet),
        protocol::OSPF => exempts(exempt::OSPF) && protocols::is_ospf(packet),
        _ => false,
    }
}

/// Matches control replies and failsafe ports at an address of this node that is not a VIP. At egress, that address is the
/// source.
#[inline(always)]
fn is_for_node(packet: &Packet) -> bool {
    let port_bits = matching_ports(packet);
    let may_be_reply = exempts(exempt::CONTROL_REPLIES) && may_be_from_peer(packet);
    if (port_bits == 0 && !may_be_reply) || !is_to_node(packet) {
        return false;
    }
    if may_be_reply && is_from_peer(packet) {
        return true;
    }
    if enabled(Feature::Egress) && opens_connection(packet) {
        return false;
    }
    is_open_to_source(packet, port_bits) && passes_rate_limit(packet)
}

/// Whether the packet is a SYN.
/// The failsafe passes no outgoing SYN, or any container could reach any server by choosing the source port 22.
#[inline(always)]
fn opens_connection(packet: &Packet) -> bool {
    packet.protocol == protocol::TCP && packet.tcp_flags & (SYN | ACK) == SYN
}

/// Charges a packet at an open port, which the defences have passed. A flood that they drop thus leaves the buckets to real clients.
/// The result is unused.
#[cfg(not(feature = "tc"))]
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn charge_at_open_port(packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let packet = unsafe { packet.as_ref() };
    let is_charged = packet.is_some_and(|packet| {
        enabled(Feature::Failsafe) && is_at_open_port(packet) && rate::has_token(packet, TAKES_TOKEN)
    });
    is_charged as u32
}

/// Checks the rate limit of the packet's source, and charges it unless `charge_at_open_port` will. Egress packets are not limited.
#[inline(always)]
fn passes_rate_limit(packet: &Packet) -> bool {
    if enabled(Feature::Egress) {
        return true;
    }
    let is_charged = cfg!(feature = "tc") || !is_at_open_port(packet);
    let is_within = rate::has_token(packet, is_charged);
    if !is_within {
        count_stat(packet, Stat::FailsafeLimited);
    }
    is_within
}

/// Returns a bitmask, by index, of the failsafe ports that match the packet. Branches would give the verifier
/// up to 2^8 paths.
#[inline(always)]
fn matching_ports(packet: &Packet) -> u64 {
    let port_and_protocol = local(packet).port | packet.protocol << 16;
    let mut port_bits = 0;
    for index in 0..MAX_FAILSAFE_PORTS {
        let port = failsafe_port(index);
        // Unused ports are 0, and come last.
        if port.port == 0 {
            break;
        }
        let difference = (port.port as u32 | (port.protocol as u32) << 16) ^ port_and_protocol;
        port_bits |= is_zero(difference as u64) << index;
    }
    port_bits
}

/// Whether one of these ports is open to the packet's source.
#[inline(always)]
fn is_open_to_source(packet: &Packet, ports: u64) -> bool {
    let [address_high, address_low] = remote(packet).address;
    let mut open_ports = failsafe_open() as u64;
    for index in 0..MAX_FAILSAFE_SOURCES {
        let allowed = failsafe_source(index);
        if allowed.ports == 0 {
            break;
        }
        let high_difference = (address_high ^ allowed.address[0]) & allowed.mask[0];
        let low_difference = (address_low ^ allowed.address[1]) & allowed.mask[1];
        let family_difference = (packet.family ^ allowed.family) as u64;
        // A mask replaces the branch, which would multiply the verifier's paths.
        let ones_if_in_prefix =
            opaque(is_zero(high_difference | low_difference | family_difference).wrapping_neg());
        open_ports |= ones_if_in_prefix & allowed.ports as u64;
    }
    ports & open_ports != 0
}

#[inline(always)]
pub fn is_to_node(packet: &Packet) -> bool {
    let Some(address) = packet.key(local(packet).address) else { return false };
    let key = NodeAddress { address };
    // SAFETY: the value is never read.
    unsafe { NODE_ADDRS.get(&key) }.is_some()
}

#[inline(always)]
fn is_from_peer(packet: &Packet) -> bool {
    let Endpoint { address, port } = remote(packet);
    let Some(address) = packet.key(address) else { return false };
    let key = ControlPeer { address, port: port as u16, reserved: [0; 2] };
    // SAFETY: the value is never read.
    unsafe { PEERS.get(&key) }.is_some()
}
