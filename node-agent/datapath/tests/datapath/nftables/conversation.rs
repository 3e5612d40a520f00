//! Runs conversations side by side with real sockets, and reports how far each has got.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use socket2::{Domain, Protocol, SockRef, Socket, Type};

use super::network::{CLOSED_PORT, CONTAINER, Host, NODE, Network, OPEN_PORTS, PUBLISHED_OFFSET, REMOTES};
use crate::established::peer::end;

/// A datagram or a ping of this size travels in three fragments.
const FRAGMENTED_BYTES: usize = 3_000;
const SMALL_BYTES: usize = 16;
/// The offset in a request of the client's port, which identifies the conversation. It follows an ICMP header.
const ID_OFFSET: usize = 8;

#[derive(Clone, Copy, Debug)]
pub struct Conversation {
    kind: Kind,
    bytes: usize,
    host: Host,
    client: SocketAddr,
    server: SocketAddr,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Tcp,
    Udp,
    Ping,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// No server has seen the request, and the client has heard nothing.
    Lost,
    /// The server has seen the request, but the client has no answer.
    Unanswered,
    /// The client has got a reset or an ICMP error.
    Refused,
    Answered,
}

impl Conversation {
    pub fn random(random: &mut StdRng, client_port: u16) -> Conversation {
        let kind = *[Kind::Tcp, Kind::Tcp, Kind::Udp, Kind::Udp, Kind::Ping].choose(random).unwrap();
        let is_fragmented = kind != Kind::Tcp && random.random_bool(0.3);
        let bytes = if is_fragmented { FRAGMENTED_BYTES } else { SMALL_BYTES };
        let family = random.random_range(0..2);
        let remote = *REMOTES[family].choose(random).unwrap();
        let port = if random.random_bool(0.2) { CLOSED_PORT } else { *OPEN_PORTS.choose(random).unwrap() };
        let (host, address, server) = match random.random_range(0..4) {
            0 => (Host::Node, NODE[family], end(remote, port)),
            1 => (Host::Container, CONTAINER[family], end(remote, port)),
            2 => (Host::Peer, remote, end(NODE[family], port)),
            _ => (Host::Peer, remote, end(NODE[family], port + PUBLISHED_OFFSET)),
        };
        Conversation { kind, bytes, host, client: end(address, client_port), server }
    }

    fn open_socket(self) -> Socket {
        let icmp = if self.server.is_ipv4() { Protocol::ICMPV4 } else { Protocol::ICMPV6 };
        let domain = Domain::for_address(self.server);
        let socket = match self.kind {
            Kind::Tcp => Socket::new(domain, Type::STREAM, None),
            Kind::Udp => Socket::new(domain, Type::DGRAM, None),
            Kind::Ping => Socket::new(domain, Type::DGRAM, Some(icmp)),
        };
        let socket = socket.unwrap();
        socket.set_nonblocking(true).unwrap();
        // A closed connection then retransmits nothing under the next policy.
        socket.set_linger(Some(Duration::ZERO)).unwrap();
        socket.bind(&self.client.into()).unwrap();
        socket
    }

    /// Returns a request that is also a valid echo request.
    fn request(&self) -> Vec<u8> {
        let mut request = vec![0; self.bytes];
        request[0] = if self.server.is_ipv4() { 8 } else { 128 };
        request[ID_OFFSET..ID_OFFSET + 2].copy_from_slice(&self.client.port().to_be_bytes());
        request
    }
}

pub fn run(network: &Network, conversations: &[Conversation]) -> Vec<Outcome> {
    let mut clients = Vec::new();
    for &conversation in conversations {
        let socket = network.on(conversation.host, move || conversation.open_socket());
        // A TCP handshake continues in the background.
        _ = socket.connect(&conversation.server.into());
        clients.push(Client { conversation, socket, is_refused: false });
    }
    network.settle();
    clients.iter_mut().for_each(Client::send);
    network.settle();
    let mut served = BTreeSet::new();
    answer_datagrams(network, &mut served);
    let _connections = answer_connections(network, &mut served);
    network.settle();
    clients.into_iter().map(|client| client.outcome(&served)).collect()
}

struct Client {
    conversation: Conversation,
    socket: Socket,
    is_refused: bool,
}

impl Client {
    /// Ignores the other errors, because the two firewalls report a local drop differently.
    fn send(&mut self) {
        let sent = self.socket.send_with_flags(&self.conversation.request(), libc::MSG_NOSIGNAL);
        self.is_refused = sent.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused);
    }

    fn outcome(mut self, served: &BTreeSet<u16>) -> Outcome {
        let answer = self.socket.read(&mut [0; FRAGMENTED_BYTES]).map_err(|error| error.kind());
        if answer == Ok(self.conversation.bytes) {
            Outcome::Answered
        } else if self.is_refused || answer == Err(ErrorKind::ConnectionRefused) {
            Outcome::Refused
        } else if served.contains(&self.conversation.client.port()) {
            Outcome::Unanswered
        } else {
            Outcome::Lost
        }
    }
}

/// Echoes each waiting datagram, and adds its conversation to `served`.
fn answer_datagrams(network: &Network, served: &mut BTreeSet<u16>) {
    let mut request = [0; FRAGMENTED_BYTES];
    for server in &network.udp_servers {
        while let Ok((length, client)) = server.recv_from(&mut request) {
            served.insert(conversation_id(&request));
            _ = server.send_to(&request[..length], client);
        }
    }
}

/// The same for TCP. It returns the connections, which must stay open until the clients have read.
fn answer_connections(network: &Network, served: &mut BTreeSet<u16>) -> Vec<TcpStream> {
    let mut connections = Vec::new();
    for server in &network.tcp_servers {
        while let Ok((mut connection, _)) = server.accept() {
            connection.set_nonblocking(true).unwrap();
            SockRef::from(&connection).set_linger(Some(Duration::ZERO)).unwrap();
            let mut request = [0; SMALL_BYTES];
            if connection.read_exact(&mut request).is_ok() {
                served.insert(conversation_id(&request));
                connection.write_all(&request).unwrap();
            }
            connections.push(connection);
        }
    }
    connections
}

fn conversation_id(request: &[u8]) -> u16 {
    u16::from_be_bytes([request[ID_OFFSET], request[ID_OFFSET + 1]])
}
