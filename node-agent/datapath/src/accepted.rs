//! Lists and resets the TCP connections that the node's listening sockets have accepted.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use netlink_packet_sock_diag::constants::{AF_INET, AF_INET6, IPPROTO_TCP};
use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
use netlink_packet_sock_diag::{SockDiagDestroy, SockDiagMessage};
use sluice_netlink::{NETLINK_SOCK_DIAG, NO_FLAGS, Socket};

#[derive(Clone, Debug)]
pub struct AcceptedConnection {
    family: u8,
    id: SocketId,
}

impl AcceptedConnection {
    /// Returns the connections whose local address and port have a listener. The node has opened the others itself.
    pub fn all() -> io::Result<Vec<AcceptedConnection>> {
        let listeners = sockets(StateFlags::LISTEN)?;
        let listening: BTreeSet<SocketAddr> = listeners.iter().map(AcceptedConnection::server).collect();
        let has_listener = |server: SocketAddr| {
            let addresses: [IpAddr; 3] =
                [server.ip(), Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
            addresses.into_iter().any(|address| listening.contains(&SocketAddr::new(address, server.port())))
        };
        let mut connections = sockets(StateFlags::ESTABLISHED)?;
        connections.retain(|connection| has_listener(connection.server()));
        Ok(connections)
    }

    pub fn client(&self) -> SocketAddr {
        // An IPv6 socket shows an IPv4 connection with mapped addresses.
        SocketAddr::new(self.id.destination_address.to_canonical(), self.id.destination_port)
    }

    pub fn server(&self) -> SocketAddr {
        SocketAddr::new(self.id.source_address.to_canonical(), self.id.source_port)
    }

    /// Needs a kernel with `CONFIG_INET_DIAG_DESTROY`.
    pub fn reset(&self) -> io::Result<()> {
        let destroy = SockDiagDestroy::new(request(self.family, StateFlags::ESTABLISHED, self.id.clone()));
        Socket::open(NETLINK_SOCK_DIAG)?.request(destroy, NO_FLAGS)??;
        Ok(())
    }
}

fn sockets(states: StateFlags) -> io::Result<Vec<AcceptedConnection>> {
    let mut sockets = Vec::new();
    for (family, any) in [(AF_INET, SocketId::new_v4()), (AF_INET6, SocketId::new_v6())] {
        sluice_netlink::dump(NETLINK_SOCK_DIAG, request(family, states.clone(), any), |reply| {
            if let SockDiagMessage::InetResponse(socket) = reply {
                sockets.push(AcceptedConnection { family, id: socket.header.socket_id });
            }
        })?;
    }
    Ok(sockets)
}

fn request(family: u8, states: StateFlags, socket_id: SocketId) -> SockDiagMessage {
    let extensions = ExtensionFlags::empty();
    SockDiagMessage::InetRequest(InetRequest { family, protocol: IPPROTO_TCP, extensions, states, socket_id })
}
