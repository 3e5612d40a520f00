//! Lists the connections that clients have opened to the node or through it.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};

use sluice_plan::protocol::{TCP, UDP};

use crate::accepted::AcceptedConnection;
use crate::flow_recorders::open_connections;

/// A TCP connection or a UDP flow, as its first packet arrived.
#[derive(Clone, Debug)]
pub struct IncomingConnection {
    pub protocol: u8,
    pub client: SocketAddr,
    pub server: SocketAddr,
    /// `None` if `allowEstablished` knows the connection only from the flow table.
    pub(crate) socket: Option<AcceptedConnection>,
}

impl IncomingConnection {
    /// Returns the connections to these addresses of the node. Only conntrack knows who began a UDP flow or a forwarded connection.
    pub(crate) fn to(addresses: &BTreeSet<IpAddr>) -> io::Result<Vec<IncomingConnection>> {
        let mut connections = Vec::new();
        // The remote and local ends of the sockets that no client has addressed in that form.
        let mut misleading_sockets = BTreeSet::new();
        let tracked = open_connections::answered(|original, reply| {
            let protocol = original.protocol;
            // A program can connect from the port on which it listens.
            if protocol == TCP && addresses.contains(&original.client.ip()) {
                misleading_sockets.insert((original.server, original.client));
            }
            if !addresses.contains(&original.server.ip()) {
                return;
            }

            let is_translated = reply.client != original.server;
            if protocol == TCP && is_translated {
                misleading_sockets.insert((reply.server, reply.client));
            }
            if protocol == UDP || is_translated {
                connections.push(IncomingConnection {
                    protocol,
                    client: original.client,
                    server: original.server,
                    socket: None,
                });
            }
        });
        // A node without NAT need not have conntrack.
        if let Err(error) = tracked {
            tracing::debug!(%error, "cannot read conntrack");
        }

        for socket in AcceptedConnection::all()? {
            let client = socket.client();
            let server = socket.server();
            if addresses.contains(&server.ip()) && !misleading_sockets.contains(&(client, server)) {
                connections.push(IncomingConnection { protocol: TCP, client, server, socket: Some(socket) });
            }
        }
        Ok(connections)
    }
}
