//! The load balancer stage, which runs after the filters and decides every packet to a VIP.
//!
//! A packet of a flow to a listed port goes to a healthy backend. So do the flow's fragments and ICMP errors.
//! Ping is answered, and everything else is dropped.

use std::net::{IpAddr, SocketAddr};

use crate::connection::Connection;
use crate::context::{NodeContext, Service};
use crate::interfaces::selects;
use crate::limits::{Arrival, Datagram};
use crate::outcome::{AtVip, Outcome, Stage, Verdict};
use crate::packet::{Fragment, Ip, Packet, Transport, protocol};

const FRAGMENT_HEADER: u8 = 44;
const ICMP_ECHO_REQUEST: u8 = 8;
const ICMPV6_ECHO_REQUEST: u8 = 128;

const IPV4_HEADER_BYTES: usize = 20;
const IPV6_HEADER_BYTES: usize = 40;
const IPV6_NEXT_HEADER_OFFSET: usize = 6;
/// The IPv4 header and the IPv6 fragment header both have the identification at this offset.
const IDENTIFICATION_OFFSET: usize = 4;

pub(crate) fn run<'w>(
    context: &'w NodeContext,
    interface: &str,
    packet: &Packet,
    arrival: &mut Arrival,
    outcome: &mut Outcome<'w>,
) {
    let Some(ip) = packet.ip else { return };
    let has_vip = |service: &&Service| {
        selects(&service.balancer.interfaces, context, interface)
            && service.balancer.addresses.contains(&ip.destination)
    };
    let services = || context.services.iter().filter(has_vip);
    let name = |service: &&'w Service| (&service.balancer.object.namespace, &service.balancer.object.name);
    // A packet that belongs to no listed port counts for the first service by name.
    let Some(first_service) = services().min_by_key(name) else { return };
    let connection = connection(packet, ip, arrival);
    let (service, at_vip) = match connection {
        Some(connection) => {
            listed_flow(services(), connection).unwrap_or((first_service, AtVip::UnlistedPort))
        }
        None if is_ping(packet, ip) => (first_service, AtVip::Ping),
        None => (first_service, AtVip::NoFlow),
    };

    // A packet without a hop left may not enter a tunnel.
    if matches!(at_vip, AtVip::Flow { .. }) && ip.hop_limit > 1 {
        outcome.backends = allowed_backends(service, ip.destination);
    }
    outcome.verdict =
        if at_vip == AtVip::Ping || !outcome.backends.is_empty() { Verdict::Tx } else { Verdict::Drop };
    outcome.stage = Stage::LoadBalancer;
    outcome.policy = Some(&service.balancer.object);
    outcome.at_vip = Some(at_vip);
    outcome.rule = None;
    outcome.mode = None;
}

/// Finds the first service that lists the connection's port.
fn listed_flow<'w>(
    services: impl Iterator<Item = &'w Service>,
    connection: Connection,
) -> Option<(&'w Service, AtVip<'w>)> {
    for service in services {
        for port in &service.balancer.ports {
            if port.protocol == connection.protocol && port.range().contains(&connection.local.port()) {
                return Some((service, AtVip::Flow { connection, port }));
            }
        }
    }
    None
}

/// Returns the packet's connection. `arrival` records the ports of a first fragment, and supplies them for the datagram's
/// later ones.
fn connection(packet: &Packet, ip: Ip, arrival: &mut Arrival) -> Option<Connection> {
    if packet.malformed {
        return None;
    }
    let ports = match packet.fragment {
        Fragment::Whole => return Connection::named_by(packet),
        Fragment::First { tiny: true } => return None,
        Fragment::First { .. } => Some(packet.ports()?),
        Fragment::Later { .. } => None,
    };
    let protocol = packet.protocol.filter(|number| [protocol::TCP, protocol::UDP].contains(number))?;
    let identification = identification(packet, ip)?;
    let datagram = Datagram { source: ip.source, destination: ip.destination, protocol, identification };
    let ports = arrival.record_or_recall_ports(datagram, ports)?;
    Some(Connection {
        protocol,
        local: SocketAddr::new(ip.destination, ports.destination),
        remote: SocketAddr::new(ip.source, ports.source),
    })
}

/// Returns the identification of a fragment's datagram. In IPv6 the fragment header must be the first extension header.
fn identification(packet: &Packet, ip: Ip) -> Option<u32> {
    let header = packet.frame.get(packet.layers.network?..)?;
    if ip.destination.is_ipv4() {
        return Some(u16::from_be_bytes(*header.get(IDENTIFICATION_OFFSET..)?.first_chunk()?).into());
    }
    if header.get(IPV6_NEXT_HEADER_OFFSET) != Some(&FRAGMENT_HEADER) {
        return None;
    }
    Some(u32::from_be_bytes(*header.get(IPV6_HEADER_BYTES + IDENTIFICATION_OFFSET..)?.first_chunk()?))
}

/// Whether the packet is a whole echo request without IP options or extension headers.
fn is_ping(packet: &Packet, ip: Ip) -> bool {
    let echo_request = if ip.destination.is_ipv4() { ICMP_ECHO_REQUEST } else { ICMPV6_ECHO_REQUEST };
    let header_length = if ip.destination.is_ipv4() { IPV4_HEADER_BYTES } else { IPV6_HEADER_BYTES };
    packet.transport == Transport::Icmp { icmp_type: echo_request, code: 0 }
        && packet.layers.transport == packet.layers.network.map(|network| network + header_length)
        && packet.fragment == Fragment::Whole
        && !packet.malformed
}

fn allowed_backends(service: &Service, vip: IpAddr) -> Vec<IpAddr> {
    let weighted = service.balancer.backends_of(vip).filter(|backend| backend.weight > 0);
    weighted.map(|backend| backend.address).filter(|address| service.healthy.contains(address)).collect()
}
