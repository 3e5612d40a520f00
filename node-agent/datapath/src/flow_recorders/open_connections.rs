//! Lists the established TCP connections of the node's sockets and of conntrack, which has those of pods behind NAT.

use std::io;
use std::net::IpAddr;

use netlink_packet_netfilter::conntrack::{
    ConntrackAttribute, ConntrackMessage, IPTuple, ProtoInfo, ProtoInfoTCP, ProtoTuple, Status, Tuple,
};
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
};
use netlink_packet_sock_diag::SockDiagMessage;
use netlink_packet_sock_diag::constants::{AF_INET, AF_INET6, IPPROTO_TCP};
use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
use netlink_sys::protocols::{NETLINK_NETFILTER, NETLINK_SOCK_DIAG};

use crate::netlink;

/// `TCP_CONNTRACK_ESTABLISHED`.
const ESTABLISHED: u8 = 3;

/// A connection as the node's packets show it on the wire.
pub struct Connection {
    pub remote: IpAddr,
    pub remote_port: u16,
    pub local_port: u16,
}

pub fn of_sockets(mut each: impl FnMut(Connection)) -> io::Result<()> {
    for (family, socket_id) in [(AF_INET, SocketId::new_v4()), (AF_INET6, SocketId::new_v6())] {
        let (extensions, states) = (ExtensionFlags::empty(), StateFlags::ESTABLISHED);
        let request = InetRequest { family, protocol: IPPROTO_TCP, extensions, states, socket_id };
        netlink::dump(NETLINK_SOCK_DIAG, SockDiagMessage::InetRequest(request), |reply| {
            if let SockDiagMessage::InetResponse(socket) = reply {
                let id = socket.header.socket_id;
                // An IPv6 socket shows an IPv4 peer as a mapped address.
                let remote = id.destination_address.to_canonical();
                each(Connection { remote, remote_port: id.destination_port, local_port: id.source_port });
            }
        })?;
    }
    Ok(())
}

/// Yields both sides of each connection, because either can face the network. Leaves out connections that are not assured: conntrack
/// makes those from single forged segments.
pub fn of_conntrack(mut each: impl FnMut(Connection)) -> io::Result<()> {
    let header = NetfilterHeader::new(NetfilterProtoFamily::Unspec, 0, 0);
    netlink::dump(
        NETLINK_NETFILTER,
        NetfilterMessage::new(header, ConntrackMessage::Get(Vec::new())),
        |reply| {
            if let NetfilterMessageInner::Conntrack(ConntrackMessage::New(entry)) = reply.inner
                && entry.iter().any(is_established)
                && entry.iter().any(is_assured)
            {
                entry.iter().filter_map(side).for_each(&mut each);
            }
        },
    )
}

fn is_established(attribute: &ConntrackAttribute) -> bool {
    let has_state = |info: &ProtoInfo| matches!(info, ProtoInfo::TCP(tcp) if tcp.contains(&ProtoInfoTCP::State(ESTABLISHED)));
    matches!(attribute, ConntrackAttribute::CtaProtoInfo(infos) if infos.iter().any(has_state))
}

fn is_assured(attribute: &ConntrackAttribute) -> bool {
    matches!(attribute, ConntrackAttribute::CtaStatus(status) if status.contains(Status::Assured))
}

/// A tuple describes the packets that arrive from one side, before NAT.
fn side(attribute: &ConntrackAttribute) -> Option<Connection> {
    let (ConntrackAttribute::CtaTupleOrig(tuple) | ConntrackAttribute::CtaTupleReply(tuple)) = attribute
    else {
        return None;
    };
    let (mut remote, mut remote_port, mut local_port) = (None, None, None);
    for part in tuple {
        match part {
            Tuple::Ip(addresses) => {
                remote = addresses.iter().find_map(|address| match address {
                    IPTuple::SourceAddress(source) => Some(*source),
                    _ => None,
                });
            }
            Tuple::Proto(fields) => fields.iter().for_each(|field| match field {
                ProtoTuple::SourcePort(port) => remote_port = Some(*port),
                ProtoTuple::DestinationPort(port) => local_port = Some(*port),
                _ => {}
            }),
            _ => {}
        }
    }
    Some(Connection { remote: remote?, remote_port: remote_port?, local_port: local_port? })
}
