//! The load balancer stage, which runs after the filters and decides every packet to a VIP.
//!
//! A packet of a flow to a listed port goes to a healthy backend. So do the flow's fragments and ICMP errors.
//! Ping is answered, and everything else is dropped.

use std::net::{IpAddr, SocketAddr};

use crate::connection::Connection;
use crate::context::{NodeContext, Service};
use crate::interfaces::selects;
use crate::limits::Arrival;
use crate::outcome::{AtVip, Outcome, Stage, Verdict};
use crate::packet::{Fragment, Ip, Packet, Transport, protocol};

const FRAGMENT_HEADER: u8 = 44;

pub(crate) fn run<'w>(
    world: &'w NodeContext,
    interface: &str,
    packet: &Packet,
    arrival: &mut Arrival,
    outcome: &mut Outcome<'w>,
) {
    let Some(ip) = packet.ip else { return };
    let has_vip = |service: &&Service| {
        selects(&service.balancer.interfaces, world, interface)
            && service.balancer.addresses.contains(&ip.destination)
    };
    let services = || world.services.iter().filter(has_vip);
    let name = |service: &&'w Service| (&service.balancer.object.namespace, &service.balancer.object.name);
    let Some(first) = services().min_by_key(name) else { return };
    let connection = connection(packet, ip, arrival);
    let listed = connection.and_then(|connection| {
        let mut ports =
            services().flat_map(|service| service.balancer.ports.iter().map(move |port| (service, port)));
        let found = ports.find(|(_, port)| {
            port.protocol == connection.protocol && port.range().contains(&connection.local.port())
        });
        found.map(|(service, port)| (service, AtVip::Flow { connection, port }))
    });
    let (service, at_vip) = match (listed, connection) {
        (Some(listed), _) => listed,
        (None, Some(_)) => (first, AtVip::UnlistedPort),
        (None, None) if is_ping(packet, ip) => (first, AtVip::Ping),
        (None, None) => (first, AtVip::NoFlow),
    };
    // A packet without a hop left may not enter a tunnel.
    if matches!(at_vip, AtVip::Flow { .. }) && ip.hop_limit > 1 {
        outcome.backends = allowed_backends(service, ip.destination);
    }
    outcome.verdict =
        if at_vip == AtVip::Ping || !outcome.backends.is_empty() { Verdict::Tx } else { Verdict::Drop };
    (outcome.stage, outcome.policy, outcome.at_vip) =
        (Stage::LoadBalancer, Some(&service.balancer.object), Some(at_vip));
    (outcome.rule, outcome.mode) = (None, None);
}

/// A later fragment has the ports of the last first fragment with the same identification.
fn connection(packet: &Packet, ip: Ip, arrival: &mut Arrival) -> Option<Connection> {
    let ports = match packet.fragment {
        _ if packet.malformed => return None,
        Fragment::Whole => return Connection::named_by(packet),
        Fragment::First { tiny: true } => return None,
        Fragment::First { .. } => Some(packet.ports()?),
        Fragment::Later { .. } => None,
    };
    let protocol = packet.protocol.filter(|number| [protocol::TCP, protocol::UDP].contains(number))?;
    let ports =
        arrival.datagram_ports((ip.source, ip.destination, protocol, identification(packet, ip)?), ports)?;
    let (local, remote) =
        (SocketAddr::new(ip.destination, ports.destination), SocketAddr::new(ip.source, ports.source));
    Some(Connection { protocol, local, remote })
}

/// In IPv6 the fragment header must be the first extension header.
fn identification(packet: &Packet, ip: Ip) -> Option<u32> {
    let header = packet.frame.get(packet.layers.network?..)?;
    if ip.destination.is_ipv4() {
        return Some(u16::from_be_bytes(*header.get(4..)?.first_chunk()?).into());
    }
    (header.get(6) == Some(&FRAGMENT_HEADER)).then_some(u32::from_be_bytes(*header.get(44..)?.first_chunk()?))
}

/// Whether the packet is a whole echo request without IP options or extension headers.
fn is_ping(packet: &Packet, ip: Ip) -> bool {
    let (icmp_type, header) = if ip.destination.is_ipv4() { (8, 20) } else { (128, 40) };
    packet.transport == Transport::Icmp { icmp_type, code: 0 }
        && packet.layers.transport == packet.layers.network.map(|network| network + header)
        && packet.fragment == Fragment::Whole
        && !packet.malformed
}

fn allowed_backends(service: &Service, vip: IpAddr) -> Vec<IpAddr> {
    let weighted = service.balancer.backends_of(vip).filter(|backend| backend.weight > 0);
    weighted.map(|backend| backend.address).filter(|address| service.healthy.contains(address)).collect()
}
