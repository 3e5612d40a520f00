//! The failsafe: traffic that a mistake in a filter must not drop, because the network or the node's management depends on it.

mod dhcp;
pub mod facts;
mod protocols;
mod rate;

use sluice_abi::{
    ControlPeer, Feature, MAX_FAILSAFE_PORTS, MAX_FAILSAFE_SOURCES, NodeAddress, PROTOCOL_PORTS, Stat,
    exempt, failsafe_bit,
};

use crate::barrier::opaque;
use crate::branchless::is_zero;
use crate::constants::{
    self, enabled, exempts, failsafe_open, failsafe_port, failsafe_restricted, failsafe_source,
    failsafe_subnet_ports, is_block_entry,
};
use crate::count::count_stat;
use crate::frame::{Context, Frame};
use crate::maps::{NODE_ADDRS, PEER_PORTS, PEERS};
use crate::packet::connection::{AT_FAILSAFE, HAS_SOCKET, SUBNET_PEER, TRUSTED_PEER};
use crate::packet::{Packet, SPECIAL, ether_type, protocol};

#[cfg(not(feature = "tc"))]
pub use protocols::is_link_local;

const SYN: u32 = 0x02;
const ACK: u32 = 0x10;
/// The argument with which `rate::has_token` also takes the token.
const TAKES_TOKEN: bool = true;

/// A cheap prefilter that excludes most TCP and UDP packets by their ports and flags.
#[inline(always)]
pub fn may_be_failsafe(packet: &Packet) -> bool {
    match packet.protocol {
        protocol::TCP | protocol::UDP => has_failsafe_port(packet) || may_be_from_peer(packet),
        _ => true,
    }
}

/// Whether the packet has a failsafe port or that of a built-in exception. One bit test excludes most packets.
#[inline(always)]
fn has_failsafe_port(packet: &Packet) -> bool {
    let has_bit = constants::may_be_failsafe(packet.destination_port)
        || (enabled(Feature::Egress) && constants::may_be_failsafe(packet.source_port));
    let is_of_exception = || PROTOCOL_PORTS.iter().any(|port| *port as u32 == packet.destination_port);
    has_bit && (matching_ports(packet) != 0 || is_of_exception())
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

/// The failsafe's claim on a packet.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Claim {
    None,
    /// The rules that name the packet's peer or its port come first.
    Yielding,
    Absolute,
}

impl Claim {
    #[inline(always)]
    fn absolute_if(is_exempt: bool) -> Claim {
        if is_exempt { Claim::Absolute } else { Claim::None }
    }
}

/// Whether the failsafe passes the packet unless a rule that names its peer or its port decides otherwise.
#[inline(always)]
pub fn yields(packet: &Packet) -> bool {
    enabled(Feature::FailsafeRules) && packet.connection & AT_FAILSAFE != 0
}

/// Whether the failsafe overrides an entry for this packet. An open connection meets only the block list.
#[inline(always)]
pub fn overrides(packet: &Packet, entry: u32, applies_at_failsafe: bool) -> bool {
    yields(packet)
        && (!applies_at_failsafe || (packet.connection & HAS_SOCKET != 0 && !is_block_entry(entry)))
}

/// Returns 1 if the packet passes at once. A packet that must first meet some rules gets `AT_FAILSAFE` instead, and one that must
/// meet the defences `DEFENDED_FAILSAFE`.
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
    let claim = match packet.ether_type {
        ether_type::IPV4 | ether_type::IPV6 => claim_on_ip(frame, packet),
        _ => Claim::absolute_if(protocols::is_link_protocol(frame, packet)),
    };
    if claim == Claim::None {
        return 0;
    }
    if claim == Claim::Yielding && enabled(Feature::FailsafeRules) {
        packet.connection |= AT_FAILSAFE;
    }
    #[cfg(not(feature = "tc"))]
    if constants::defends_failsafe() && is_at_open_port(packet) {
        packet.connection |= crate::packet::connection::DEFENDED_FAILSAFE;
        return 0;
    }
    !yields(packet) as u32
}

/// Whether a live packet goes to a failsafe port that every source may reach.
#[inline(always)]
pub fn is_at_open_port(packet: &Packet) -> bool {
    packet.test_run == 0
        && packet.destination_port & SPECIAL == 0
        && matching_ports(packet) & failsafe_open() as u64 != 0
}

#[inline(always)]
fn claim_on_ip(frame: Frame, packet: &Packet) -> Claim {
    let is_exempt = match packet.protocol {
        protocol::TCP | protocol::UDP if packet.destination_port & SPECIAL != 0 => false,
        protocol::UDP if exempts(exempt::DHCP) && dhcp::is_dhcp(frame, packet) => true,
        protocol::UDP if exempts(exempt::BFD) && protocols::is_bfd(packet) => true,
        protocol::TCP | protocol::UDP => return claim_at_node(packet),
        _ if protocols::is_too_big(packet) => protocols::is_about_own_connection(packet),
        protocol::ICMPV6 => protocols::is_neighbour_or_listener_discovery(packet),
        protocol::IGMP => exempts(exempt::IGMP) && protocols::is_igmp(packet),
        protocol::VRRP => exempts(exempt::VRRP) && protocols::is_vrrp(packet),
        protocol::OSPF => exempts(exempt::OSPF) && protocols::is_ospf(packet),
        _ => false,
    };
    Claim::absolute_if(is_exempt)
}

/// Matches control replies and failsafe ports at an address of this node that is not a VIP. At egress, that address is the
/// source.
#[inline(always)]
fn claim_at_node(packet: &Packet) -> Claim {
    let ports = matching_ports(packet);
    let may_be_reply = exempts(exempt::CONTROL_REPLIES) && may_be_from_peer(packet);
    if (ports == 0 && !may_be_reply) || !is_to_node(packet) {
        return Claim::None;
    }
    if may_be_reply && is_from_peer(packet) {
        return Claim::Absolute;
    }
    if enabled(Feature::Egress) && opens_connection(packet) {
        return Claim::None;
    }
    // The members of etcd exchange more packets than the rate limit allows.
    if packet.connection & TRUSTED_PEER != 0 && ports & failsafe_restricted() as u64 != 0 {
        return Claim::Absolute;
    }

    let subnet_ports = if packet.connection & SUBNET_PEER != 0 { failsafe_subnet_ports() } else { 0 };
    let claim = if ports & ports_listing_peer(packet) != 0 {
        Claim::Absolute
    } else if ports & (failsafe_open() | subnet_ports) as u64 == 0 {
        return Claim::None;
    } else if packet.connection & TRUSTED_PEER != 0 {
        Claim::Absolute
    } else {
        Claim::Yielding
    };
    if passes_rate_limit_at_port(packet) { claim } else { Claim::None }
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

/// Checks the rate limit of a packet without ports, and charges it.
#[inline(always)]
fn passes_rate_limit(packet: &Packet) -> bool {
    is_within_rate(packet, TAKES_TOKEN)
}

/// The same for a packet at a failsafe port. It is not charged here if `charge_at_open_port` will do that.
#[inline(always)]
fn passes_rate_limit_at_port(packet: &Packet) -> bool {
    is_within_rate(packet, cfg!(feature = "tc") || !is_at_open_port(packet))
}

/// Egress packets are not limited.
#[inline(always)]
fn is_within_rate(packet: &Packet, is_charged: bool) -> bool {
    if enabled(Feature::Egress) {
        return true;
    }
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

/// Returns a bitmask of the failsafe ports whose sources include the packet's peer.
#[inline(always)]
fn ports_listing_peer(packet: &Packet) -> u64 {
    let [address_high, address_low] = remote(packet).address;
    let mut ports = 0;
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
        ports |= ones_if_in_prefix & allowed.ports as u64;
    }
    ports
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
