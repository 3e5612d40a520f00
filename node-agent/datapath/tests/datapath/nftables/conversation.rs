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
const WRONG_LENGTH: u16 = 999;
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
    /// A datagram to the node whose length field exceeds the packet. Only a raw socket receives it, and nobody answers it.
    Malformed,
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
        let kind = *[Kind::Tcp, Kind::Tcp, Kind::Udp, Kind::Udp, Kind::Ping, Kind::Malformed]
            .choose(random)
            .unwrap();
        let is_fragmented = matches!(kind, Kind::Udp | Kind::Ping) && random.random_bool(0.3);
        let bytes = if is_fragmented { FRAGMENTED_BYTES } else { SMALL_BYTES };
        let family = random.random_range(0..2);
        let remote = *REMOTES[family].choose(random).unwrap();
        let port = if random.random_bool(0.2) { CLOSED_PORT } else { *OPEN_PORTS.choose(random).unwrap() };
        let (host, address, server) = match random.random_range(0..4) {
            _ if kind == Kind::Malformed => (Host::Peer, remote, end(NODE[family], port)),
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
            Kind::Malformed => Socket::new(domain, Type::RAW, Some(Protocol::UDP)),
        };
        let socket = socket.unwrap();
        socket.set_nonblocking(true).unwrap();
        // A closed connection then retransmits nothing under the next policy.
        socket.set_linger(Some(Duration::ZERO)).unwrap();
        let port = if self.kind == Kind::Malformed { 0 } else { self.client.port() };
        socket.bind(&SocketAddr::new(self.client.ip(), port).into()).unwrap();
        socket
    }

    /// Returns a request that is also a valid echo request, or a malformed datagram with its header.
    fn request(&self) -> Vec<u8> {
        let mut request = vec![0; self.bytes];
        request[0] = if self.server.is_ipv4() { 8 } else { 128 };
        if self.kind == Kind::Malformed {
            let header = [self.client.port(), self.server.port(), WRONG_LENGTH, 1];
            request[..ID_OFFSET].copy_from_slice(header.map(u16::to_be_bytes).as_flattened());
        }
        request[ID_OFFSET..ID_OFFSET + 2].copy_from_slice(&self.client.port().to_be_bytes());
        request
    }
}

pub fn run(network: &Network, conversations: &[Conversation]) -> Vec<Outcome> {
    let raw_servers = [Domain::IPV4, Domain::IPV6]
        .map(|domain| Socket::new(domain, Type::RAW, Some(Protocol::UDP)).unwrap());
    let mut served = BTreeSet::new();
    for conversation in
        conversations.iter().copied().filter(|conversation| conversation.kind == Kind::Malformed)
    {
        let socket = network.on(conversation.host, move || conversation.open_socket());
        socket
            .send_to(&conversation.request(), &SocketAddr::new(conversation.server.ip(), 0).into())
            .unwrap();
    }
    network.settle();
    receive_malformed(raw_servers, &mut served);

    let mut clients = Vec::new();
    for &conversation in conversations {
        if conversation.kind == Kind::Malformed {
            continue;
        }
        let socket = network.on(conversation.host, move || conversation.open_socket());
        // A TCP handshake continues in the background.
        let connected = socket.connect(&conversation.server.into());
        let is_refused = connected.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused);
        clients.push(Client { conversation, socket, is_refused });
    }
    network.settle();
    clients.iter_mut().for_each(Client::send);
    network.settle();
    answer_datagrams(network, &mut served);
    let _connections = answer_connections(network, &mut served);
    network.settle();

    let mut clients = clients.into_iter();
    let outcome = |conversation: &Conversation| match conversation.kind {
        Kind::Malformed if served.contains(&conversation.client.port()) => Outcome::Unanswered,
        Kind::Malformed => Outcome::Lost,
        Kind::Tcp | Kind::Udp | Kind::Ping => clients.next().unwrap().outcome(&served),
    };
    conversations.iter().map(outcome).collect()
}

/// Adds the conversation of each waiting malformed datagram to `served`.
fn receive_malformed(raw_servers: [Socket; 2], served: &mut BTreeSet<u16>) {
    let mut packet = [0; FRAGMENTED_BYTES];
    for mut server in raw_servers {
        server.set_nonblocking(true).unwrap();
        while let Ok(length) = server.read(&mut packet) {
            // IPv4 delivers its header too.
            if let Some(datagram) = packet[..length].last_chunk::<SMALL_BYTES>()
                && datagram[4..6] == WRONG_LENGTH.to_be_bytes()
            {
                served.insert(conversation_id(datagram));
            }
        }
    }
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
        self.is_refused |= sent.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused);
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
