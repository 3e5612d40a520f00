//! Lists the connected sockets of the node, and the connections and UDP sessions of pods behind NAT from conntrack.

use std::io;
use std::net::{IpAddr, SocketAddr};

use netlink_packet_netfilter::conntrack::{
    ConntrackAttribute, ConntrackMessage, IPTuple, ProtoInfo, ProtoInfoTCP, ProtoTuple, Status, Tuple,
};
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
};
use netlink_packet_sock_diag::SockDiagMessage;
use netlink_packet_sock_diag::constants::{AF_INET, AF_INET6, IPPROTO_TCP, IPPROTO_UDP};
use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
use sluice_netlink::{NETLINK_NETFILTER, NETLINK_SOCK_DIAG};

/// `TCP_CONNTRACK_ESTABLISHED`.
const ESTABLISHED: u8 = 3;

/// A connection as the node's packets show it on the wire.
pub struct Connection {
    pub remote: IpAddr,
    pub remote_port: u16,
    pub local_port: u16,
    pub protocol: u8,
}

/// Visits the connected sockets of TCP or UDP.
pub fn of_sockets(protocol: u8, mut visit: impl FnMut(Connection)) -> io::Result<()> {
    for (family, socket_id) in [(AF_INET, SocketId::new_v4()), (AF_INET6, SocketId::new_v6())] {
        let request = InetRequest {
            family,
            protocol,
            extensions: ExtensionFlags::empty(),
            states: StateFlags::ESTABLISHED,
            socket_id,
        };
        sluice_netlink::dump(NETLINK_SOCK_DIAG, SockDiagMessage::InetRequest(request), |reply| {
            if let SockDiagMessage::InetResponse(socket) = reply {
                let id = socket.header.socket_id;
                // An IPv6 socket shows an IPv4 peer as a mapped address.
                let remote = id.destination_address.to_canonical();
                visit(Connection {
                    remote,
                    remote_port: id.destination_port,
                    local_port: id.source_port,
                    protocol,
                });
            }
        })?;
    }
    Ok(())
}

/// A connection as its first packet arrived, before NAT.
pub struct TrackedConnection {
    pub client: SocketAddr,
    pub server: SocketAddr,
    pub protocol: u8,
}

/// Yields both sides of each connection, because either can face the network.
pub fn of_conntrack(mut visit: impl FnMut(Connection)) -> io::Result<()> {
    established_entries(|entry| {
        for attribute in entry {
            if let ConntrackAttribute::CtaTupleOrig(tuple) | ConntrackAttribute::CtaTupleReply(tuple) =
                attribute
                && let Some(TrackedConnection { client, server, protocol }) = ends(tuple)
                && matches!(protocol, IPPROTO_TCP | IPPROTO_UDP)
            {
                visit(Connection {
                    remote: client.ip(),
                    remote_port: client.port(),
                    local_port: server.port(),
                    protocol,
                });
            }
        }
    })
}

/// Visits the established connections with their original tuple.
pub fn established(mut visit: impl FnMut(TrackedConnection)) -> io::Result<()> {
    established_entries(|entry| {
        for attribute in entry {
            if let ConntrackAttribute::CtaTupleOrig(tuple) = attribute
                && let Some(connection) = ends(tuple)
            {
                visit(connection);
            }
        }
    })
}

/// Visits the TCP connections and UDP flows that have had an answer, with their original tuple and that of their answers.
pub fn answered(mut visit: impl FnMut(TrackedConnection, TrackedConnection)) -> io::Result<()> {
    conntrack_entries(|entry| {
        let mut original = None;
        let mut reply = None;
        for attribute in entry {
            match attribute {
                ConntrackAttribute::CtaTupleOrig(tuple) => original = ends(tuple),
                ConntrackAttribute::CtaTupleReply(tuple) => reply = ends(tuple),
                _ => {}
            }
        }
        if let Some(original) = original
            && let Some(reply) = reply
            && matches!(original.protocol, IPPROTO_TCP | IPPROTO_UDP)
            && has_status(entry, Status::SeenReply)
        {
            visit(original, reply);
        }
    })
}

/// Visits the established and assured entries. An entry that is not assured may come from a single forged packet.
fn established_entries(mut visit: impl FnMut(&[ConntrackAttribute])) -> io::Result<()> {
    conntrack_entries(|entry| {
        if entry.iter().all(is_established) && has_status(entry, Status::Assured) {
            visit(entry);
        }
    })
}

fn conntrack_entries(mut visit: impl FnMut(&[ConntrackAttribute])) -> io::Result<()> {
    let header = NetfilterHeader::new(NetfilterProtoFamily::Unspec, 0, 0);
    let request = NetfilterMessage::new(header, ConntrackMessage::Get(Vec::new()));
    sluice_netlink::dump(NETLINK_NETFILTER, request, |reply| {
        if let NetfilterMessageInner::Conntrack(ConntrackMessage::New(entry)) = reply.inner {
            visit(&entry);
        }
    })
}

/// Returns false only for the attribute that has another TCP state.
fn is_established(attribute: &ConntrackAttribute) -> bool {
    let is_wanted = |field: &ProtoInfoTCP| matches!(field, ProtoInfoTCP::State(ESTABLISHED));
    let has_state = |info: &ProtoInfo| matches!(info, ProtoInfo::TCP(tcp) if tcp.iter().any(is_wanted));
    let ConntrackAttribute::CtaProtoInfo(infos) = attribute else { return true };
    infos.iter().any(has_state)
}

fn has_status(entry: &[ConntrackAttribute], wanted: Status) -> bool {
    entry.iter().any(
        |attribute| matches!(attribute, ConntrackAttribute::CtaStatus(status) if status.contains(wanted)),
    )
}

/// Returns the addresses, ports and protocol of a conntrack tuple. A tuple describes the packets that arrive from one side,
/// before NAT.
pub(crate) fn ends(tuple: &[Tuple]) -> Option<TrackedConnection> {
    let mut source_address = None;
    let mut destination_address = None;
    let mut source_port = None;
    let mut destination_port = None;
    let mut protocol = None;
    for part in tuple {
        match part {
            Tuple::Ip(fields) => {
                for field in fields {
                    match field {
                        IPTuple::SourceAddress(address) => source_address = Some(*address),
                        IPTuple::DestinationAddress(address) => destination_address = Some(*address),
                        _ => {}
                    }
                }
            }
            Tuple::Proto(fields) => {
                for field in fields {
                    match field {
                        ProtoTuple::Protocol(number) => protocol = Some(u8::from(*number)),
                        ProtoTuple::SourcePort(port) => source_port = Some(*port),
                        ProtoTuple::DestinationPort(port) => destination_port = Some(*port),
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }
    Some(TrackedConnection {
        client: SocketAddr::new(source_address?, source_port?),
        server: SocketAddr::new(destination_address?, destination_port?),
        protocol: protocol?,
    })
}
