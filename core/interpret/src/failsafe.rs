//! The failsafe: traffic that a mistake in a filter must not drop, because the network or the node's management depends on it.

mod dhcp;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use sluice_plan::{Exception, NEVER_BANNED, NODE_SUBNETS, PortScope};
use sluice_policy::{Filter, Hook, Rule};

use crate::context::{ControlPeer, Failsafe, NodeContext};
use crate::outcome::FailsafeReason;
use crate::packet::{Fragment, Ip, Packet, Transport, protocol};

const ARP: u16 = 0x0806;
/// LACP and the other slow protocols.
const SLOW: u16 = 0x8809;
const EAPOL: u16 = 0x888e;
const LLDP: u16 = 0x88cc;
/// The EtherType and the destination of the heartbeats of the VIP election.
const HEARTBEAT: u16 = 0x88b5;
const HEARTBEAT_GROUP: [u8; 6] = [0x03, 0x53, 0x4c, 0x55, 0x43, 0x45];
/// Smaller values are lengths (IEEE 802.3).
const FIRST_ETHER_TYPE: u16 = 0x0600;
/// Replaces an 802.3 length of 0x0600 or more, as in IS-IS hellos on links with a large MTU.
const LONG_802_3: u16 = 0x8870;
/// The first five bytes of the 16 bridge group addresses.
const BRIDGES: [u8; 5] = [0x01, 0x80, 0xc2, 0x00, 0x00];
/// The IS-IS groups of level 1, level 2 (ISO 10589) and point-to-point links (RFC 5309).
const ISIS_ROUTERS: [[u8; 6]; 3] = [
    [0x01, 0x80, 0xc2, 0x00, 0x00, 0x14],
    [0x01, 0x80, 0xc2, 0x00, 0x00, 0x15],
    [0x09, 0x00, 0x2b, 0x00, 0x00, 0x05],
];
const BFD_PORT: u16 = 3784;
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;
const ALL_OSPF_ROUTERS: [IpAddr; 4] = [
    IpAddr::V4(Ipv4Addr::new(224, 0, 0, 5)),
    IpAddr::V4(Ipv4Addr::new(224, 0, 0, 6)),
    IpAddr::V6(Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 5)),
    IpAddr::V6(Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 6)),
];

/// The failsafe's claim on a packet.
#[derive(Clone, Copy)]
pub(crate) enum Claim {
    /// The packet passes before every rule.
    Absolute(FailsafeReason),
    /// The packet is a stranger's at a failsafe port.
    Yielding(Yielding),
}

#[derive(Clone, Copy)]
pub(crate) struct Yielding {
    port: u16,
    is_connected: bool,
}

impl Yielding {
    /// Whether the rule applies to the packet. An open connection meets only the block list.
    pub(crate) fn yields_to(self, filter: &Filter, rule: &Rule) -> bool {
        filter.applies_at_failsafe(rule, self.port) && (!self.is_connected || filter.is_block_list())
    }
}

pub(crate) fn claim(context: &NodeContext, packet: &Packet) -> Option<Claim> {
    let failsafe = context.failsafe.as_ref()?;
    if packet.malformed || packet.is_later_fragment() {
        return None;
    }
    let is_enabled = |reason: &FailsafeReason| {
        exception(*reason).is_none_or(|exception| !failsafe.disabled.contains(&exception))
    };
    let Some(ip) = &packet.ip else { return link_protocol(packet).filter(is_enabled).map(Claim::Absolute) };
    network_protocol(context, failsafe, ip, packet)
        .filter(is_enabled)
        .map(Claim::Absolute)
        .or_else(|| for_node(context, failsafe, ip, packet))
}

/// Returns the switch that turns this traffic off. Failsafe ports and path MTU discovery have none.
fn exception(reason: FailsafeReason) -> Option<Exception> {
    Some(match reason {
        FailsafeReason::Arp | FailsafeReason::Heartbeat => Exception::Arp,
        FailsafeReason::SlowProtocol => Exception::Lacp,
        FailsafeReason::PortAuthentication => Exception::Eapol,
        FailsafeReason::Lldp => Exception::Lldp,
        FailsafeReason::SpanningTree => Exception::Stp,
        FailsafeReason::IsIs => Exception::Isis,
        FailsafeReason::NeighbourDiscovery => Exception::Ndp,
        FailsafeReason::MulticastListener => Exception::Mld,
        FailsafeReason::Igmp => Exception::Igmp,
        FailsafeReason::Dhcp => Exception::Dhcp,
        FailsafeReason::Bfd => Exception::Bfd,
        FailsafeReason::Vrrp => Exception::Vrrp,
        FailsafeReason::Ospf => Exception::Ospf,
        FailsafeReason::ControlReply => Exception::ControlReplies,
        FailsafeReason::Port | FailsafeReason::TooBig => return None,
    })
}

fn link_protocol(packet: &Packet) -> Option<FailsafeReason> {
    let destination = packet.macs?.destination;
    let is_to_bridges = destination.starts_with(&BRIDGES) && destination[5] < 16;
    match packet.ether_type? {
        ARP => Some(FailsafeReason::Arp),
        HEARTBEAT => (destination == HEARTBEAT_GROUP).then_some(FailsafeReason::Heartbeat),
        EAPOL => Some(FailsafeReason::PortAuthentication),
        SLOW => is_to_bridges.then_some(FailsafeReason::SlowProtocol),
        LLDP => is_to_bridges.then_some(FailsafeReason::Lldp),
        length if length < FIRST_ETHER_TYPE || length == LONG_802_3 => {
            if is_to_bridges {
                Some(FailsafeReason::SpanningTree)
            } else {
                ISIS_ROUTERS.contains(&destination).then_some(FailsafeReason::IsIs)
            }
        }
        _ => None,
    }
}

/// Returns the built-in exception that covers an IP packet.
///
/// A TTL of 255 proves that a packet was sent on the link. A TTL of 1 does not, so it also needs an address that routers do
/// not forward.
fn network_protocol(
    context: &NodeContext,
    failsafe: &Failsafe,
    ip: &Ip,
    packet: &Packet,
) -> Option<FailsafeReason> {
    let is_egress = context.hook == Hook::TcEgress;
    let is_own = || context.is_own(if is_egress { ip.source } else { ip.destination });
    let is_multicast = ip.destination.is_multicast();
    // ICMPv6 types 133 to 137 are neighbour discovery (RFC 4861). Types 130 to 132 and 143 are MLD (RFC 2710, RFC 3810).
    let (reason, applies) = match (packet.protocol?, packet.transport) {
        (protocol::ICMPV6, Transport::Icmp { icmp_type: 133..=137, .. }) => {
            (FailsafeReason::NeighbourDiscovery, ip.hop_limit == 255 && packet.fragment == Fragment::Whole)
        }
        (protocol::ICMPV6, Transport::Icmp { icmp_type: 130..=132 | 143, .. }) => {
            let is_from_link = is_link_local(ip.source) || ip.source.is_unspecified();
            (FailsafeReason::MulticastListener, ip.hop_limit == 1 && is_multicast && is_from_link)
        }
        (protocol::ICMP, Transport::Icmp { icmp_type: 3, code: 4 })
        | (protocol::ICMPV6, Transport::Icmp { icmp_type: 2, code: 0 }) => {
            let is_about_node = !is_egress && is_own() && context.is_established(packet);
            (FailsafeReason::TooBig, is_about_node && failsafe.within_rate)
        }
        (protocol::IGMP, _) => {
            (FailsafeReason::Igmp, ip.source.is_ipv4() && ip.hop_limit == 1 && is_multicast)
        }
        (protocol::UDP, Transport::Ported(ports)) if ports.destination == BFD_PORT => {
            (FailsafeReason::Bfd, ip.hop_limit == 255 && is_own())
        }
        (protocol::UDP, _) => (FailsafeReason::Dhcp, dhcp::is_exempt(ip, packet, is_egress)),
        (protocol::VRRP, _) => (FailsafeReason::Vrrp, ip.hop_limit == 255 && (is_multicast || is_own())),
        (protocol::OSPF, _) => {
            let is_to_routers = ip.hop_limit == 1 && ALL_OSPF_ROUTERS.contains(&ip.destination);
            // Unicast between neighbours: RFC 2328, 8.1 and RFC 5340, A.1.
            let is_neighbour = if ip.source.is_ipv4() { ip.hop_limit == 1 } else { is_link_local(ip.source) };
            (
                FailsafeReason::Ospf,
                is_to_routers || (is_neighbour && is_own() && (is_egress || failsafe.within_rate)),
            )
        }
        _ => return None,
    };
    applies.then_some(reason)
}

fn is_link_local(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.is_unicast_link_local())
}

/// Matches control replies and failsafe ports at an address of this node that is not a VIP. At egress, it matches the other
/// direction of those connections.
fn for_node(context: &NodeContext, failsafe: &Failsafe, ip: &Ip, packet: &Packet) -> Option<Claim> {
    let number = packet.protocol?;
    let ports = packet.ports()?;
    let is_egress = context.hook == Hook::TcEgress;
    let source = SocketAddr::new(ip.source, ports.source);
    let destination = SocketAddr::new(ip.destination, ports.destination);
    let local = if is_egress { source } else { destination };
    let peer = if is_egress { destination } else { source };
    if !context.is_own(local.ip()) {
        return None;
    }

    // An incoming segment needs ACK to be a reply. The node may send any segment, including its SYN.
    let has_reply_flags =
        matches!(packet.transport, Transport::Tcp { flags, .. } if is_egress || flags & ACK != 0);
    let is_reply = has_reply_flags
        && !failsafe.disabled.contains(&Exception::ControlReplies)
        && failsafe.control_peers.contains(&ControlPeer { address: peer.ip(), port: peer.port() });
    if is_reply {
        return Some(Claim::Absolute(FailsafeReason::ControlReply));
    }

    let opens_connection =
        matches!(packet.transport, Transport::Tcp { flags, .. } if flags & (SYN | ACK) == SYN);
    // At egress, a failsafe port exempts only the node's answers, and no connection that the node opens from it.
    if is_egress && opens_connection {
        return None;
    }

    let entries =
        || failsafe.ports.iter().filter(|entry| entry.protocol == number && entry.port == local.port());
    let is_trusted = context.is_in_set(NEVER_BANNED, peer.ip());
    // A restricted port has no rate limit for the cluster and the administrators.
    if is_trusted && entries().any(|entry| entry.scope != PortScope::Sources) {
        return Some(Claim::Absolute(FailsafeReason::Port));
    }

    let is_listed = entries().any(|entry| entry.lists(peer.ip()));
    let is_open = entries().any(|entry| {
        entry.is_open_to_everybody()
            || (entry.scope == PortScope::Subnets && context.is_in_set(NODE_SUBNETS, peer.ip()))
    });
    let is_within_rate = is_egress || failsafe.within_rate;
    if !(is_listed || is_open) || !is_within_rate {
        return None;
    }
    if is_listed || is_trusted {
        return Some(Claim::Absolute(FailsafeReason::Port));
    }
    Some(Claim::Yielding(Yielding { port: local.port(), is_connected: context.is_established(packet) }))
}
