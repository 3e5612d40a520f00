//! Finds the sockets and translated flows that could receive a packet in the calling thread's network namespace.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::{fs, io};

use netlink_packet_netfilter::conntrack::{ConntrackAttribute, ConntrackMessage, IPTuple, ProtoTuple, Tuple};
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
};
use sluice_netlink::NETLINK_NETFILTER;
use sluice_plan::protocol::{TCP, UDP};

use crate::accepted::AcceptedConnection;
use crate::flow_recorders::open_connections::{self, ends};

/// Returns the ports of the UDP sockets, including those of the kernel's tunnel devices.
pub fn udp_ports() -> io::Result<BTreeSet<u16>> {
    local_ports("udp")
}

/// Returns the IP protocols for which a raw socket is open.
pub fn raw_protocols() -> io::Result<BTreeSet<u16>> {
    // The table of raw sockets has the protocol in the column of the port.
    local_ports("raw")
}

/// Whether conntrack has this UDP flow with another destination, as it does for a node port or a host port.
pub fn is_translated(source: SocketAddr, destination: SocketAddr) -> io::Result<bool> {
    let family = match source.ip() {
        IpAddr::V4(_) => NetfilterProtoFamily::IPv4,
        IpAddr::V6(_) => NetfilterProtoFamily::IPv6,
    };
    let tuple = vec![
        Tuple::Ip(vec![IPTuple::SourceAddress(source.ip()), IPTuple::DestinationAddress(destination.ip())]),
        Tuple::Proto(vec![
            ProtoTuple::Protocol(UDP.into()),
            ProtoTuple::SourcePort(source.port()),
            ProtoTuple::DestinationPort(destination.port()),
        ]),
    ];
    let request = ConntrackMessage::Get(vec![ConntrackAttribute::CtaTupleOrig(tuple)]);
    let request = NetfilterMessage::new(NetfilterHeader::new(family, 0, 0), request);
    let response = match sluice_netlink::get(NETLINK_NETFILTER, request) {
        Ok(response) => response,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    };
    let NetfilterMessageInner::Conntrack(ConntrackMessage::New(entry)) = response.inner else {
        return Err(io::ErrorKind::InvalidData.into());
    };

    let reply = entry.iter().find_map(|attribute| match attribute {
        ConntrackAttribute::CtaTupleReply(tuple) => ends(tuple),
        _ => None,
    });
    Ok(reply.is_none_or(|reply| reply.client != destination))
}

/// Visits the protocol and the server of each established TCP connection and each UDP conversation that conntrack has.
pub fn visit_tracked(mut visit: impl FnMut(u8, SocketAddr)) -> io::Result<()> {
    open_connections::established(|tracked| visit(tracked.protocol, tracked.server))
}

/// Returns the server of each established TCP connection that a socket has accepted.
pub fn accepted_servers() -> io::Result<Vec<SocketAddr>> {
    Ok(AcceptedConnection::all()?.iter().map(AcceptedConnection::server).collect())
}

/// Returns the client and the server of each established TCP connection that a socket has accepted, or that conntrack has.
pub fn tcp_connections() -> io::Result<BTreeSet<(SocketAddr, SocketAddr)>> {
    let accepted = AcceptedConnection::all()?;
    let mut connections: BTreeSet<_> =
        accepted.iter().map(|socket| (socket.client(), socket.server())).collect();
    // A node without conntrack translates no connections.
    _ = open_connections::established(|tracked| {
        if tracked.protocol == TCP {
            connections.insert((tracked.client, tracked.server));
        }
    });
    Ok(connections)
}

/// Resets those of the connections that have a socket in this namespace. Each is a client and a server.
pub fn reset_tcp_connections(connections: &BTreeSet<(SocketAddr, SocketAddr)>) -> io::Result<()> {
    for socket in AcceptedConnection::all()? {
        if connections.contains(&(socket.client(), socket.server()))
            && let Err(error) = socket.reset()
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error);
        }
    }
    Ok(())
}

/// Reads a socket table of procfs in both families. Unlike sock_diag, it needs no kernel module.
fn local_ports(table: &str) -> io::Result<BTreeSet<u16>> {
    let read = |suffix: &str| fs::read_to_string(format!("/proc/thread-self/net/{table}{suffix}"));
    // A kernel without IPv6 has no second table.
    let text = read("")? + &read("6").unwrap_or_default();
    Ok(text.lines().filter_map(local_port).collect())
}

/// Parses the second column of a socket table, which is `ADDRESS:PORT` in hexadecimal.
fn local_port(line: &str) -> Option<u16> {
    let (_, port) = line.split_whitespace().nth(1)?.split_once(':')?;
    u16::from_str_radix(port, 16).ok()
}
