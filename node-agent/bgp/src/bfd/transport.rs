//! BFD's UDP sockets. Each session sends from its own port, and all sessions share the well-known ports for receiving.

use std::collections::hash_map::{Entry, HashMap};
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::os::fd::AsRawFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use nix::sys::socket::{ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, setsockopt, sockopt};
use socket2::{Socket, Type};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::packet::Packet;
use crate::socket;
use crate::ttl::MAX_TTL;

pub const SINGLE_HOP_PORT: u16 = 3784;
pub const MULTIHOP_PORT: u16 = 4784;
const SOURCE_PORTS: RangeInclusive<u16> = 49152..=65535;
const SOURCE_PORT_ATTEMPTS: usize = 32;
const QUEUED_PACKETS: usize = 16;
/// Nothing retransmits a session's last packet, so it is sent several times.
const LAST_PACKET_COPIES: usize = 3;

/// The queue of each session, by the peer's address.
type Queues = Arc<Mutex<HashMap<IpAddr, mpsc::Sender<Packet>>>>;

/// The receiving sockets, by local address. A port is bound only while a session uses it.
#[derive(Clone, Default)]
pub struct Listeners(Arc<Mutex<HashMap<SocketAddr, Weak<Listener>>>>);

struct Listener {
    queues: Queues,
    _task: AbortOnDropHandle<()>,
}

impl Listeners {
    fn get_or_bind(&self, address: SocketAddr) -> io::Result<Arc<Listener>> {
        let mut listeners = lock(&self.0);
        if let Some(listener) = listeners.get(&address).and_then(Weak::upgrade) {
            return Ok(listener);
        }
        // SO_REUSEADDR stays off, or this socket would take the packets of another BFD daemon.
        let socket = socket::create(address, Type::DGRAM, MAX_TTL)?;
        match address {
            SocketAddr::V4(_) => setsockopt(&socket, sockopt::Ipv4RecvTtl, &true)?,
            SocketAddr::V6(_) => setsockopt(&socket, sockopt::Ipv6RecvHopLimit, &true)?,
        }
        socket.bind(&address.into())?;
        let queues = Queues::default();
        let task =
            tokio::spawn(dispatch(UdpSocket::from_std(socket.into())?, address.port(), queues.clone()));
        let listener = Arc::new(Listener { queues, _task: AbortOnDropHandle::new(task) });
        listeners.insert(address, Arc::downgrade(&listener));
        Ok(listener)
    }
}

pub struct Transport {
    peer: SocketAddr,
    sender: Socket,
    received: mpsc::Receiver<Packet>,
    listener: Arc<Listener>,
}

impl Transport {
    pub fn open(listeners: &Listeners, peer: SocketAddr, source: Option<IpAddr>) -> io::Result<Self> {
        let any: IpAddr =
            if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let listener = listeners.get_or_bind(SocketAddr::new(any, peer.port()))?;
        let sender = socket::create(peer, Type::DGRAM, MAX_TTL)?;
        bind_source_port(&sender, source.unwrap_or(any))?;

        let (queue, received) = mpsc::channel(QUEUED_PACKETS);
        match lock(&listener.queues).entry(peer.ip()) {
            Entry::Occupied(_) => return Err(io::Error::other("another peer has the same address")),
            Entry::Vacant(entry) => entry.insert(queue),
        };
        Ok(Self { peer, sender, received, listener })
    }

    pub async fn receive(&mut self) -> Option<Packet> {
        self.received.recv().await
    }

    /// An error counts as packet loss, which BFD itself detects.
    pub fn send(&self, packet: &Packet) {
        _ = self.sender.send_to(&packet.encode(), &self.peer.into());
    }

    pub fn send_last(&self, packet: &Packet) {
        for _ in 0..LAST_PACKET_COPIES {
            self.send(packet);
        }
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        lock(&self.listener.queues).remove(&self.peer.ip());
    }
}

fn bind_source_port(socket: &Socket, address: IpAddr) -> io::Result<()> {
    for _ in 0..SOURCE_PORT_ATTEMPTS {
        let port = rand::random_range(SOURCE_PORTS);
        if socket.bind(&SocketAddr::new(address, port).into()).is_ok() {
            return Ok(());
        }
    }
    Err(io::Error::other("no source port is free"))
}

async fn dispatch(socket: UdpSocket, port: u16, queues: Queues) {
    loop {
        tokio::task::coop::consume_budget().await;
        if let Ok(Some((source, packet))) =
            socket.async_io(Interest::READABLE, || read_packet(&socket, port)).await
            && let Some(queue) = lock(&queues).get(&source)
        {
            _ = queue.try_send(packet);
        }
    }
}

/// Reads one datagram, and returns its source and contents if it is valid.
fn read_packet(socket: &UdpSocket, port: u16) -> io::Result<Option<(IpAddr, Packet)>> {
    let mut bytes = [0; u8::MAX as usize];
    let mut buffers = [IoSliceMut::new(&mut bytes)];
    let mut control = nix::cmsg_space!(i32);
    let message =
        recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut buffers, Some(&mut control), MsgFlags::empty())?;
    let ttl = message.cmsgs()?.find_map(|control| match control {
        ControlMessageOwned::Ipv4Ttl(ttl) | ControlMessageOwned::Ipv6HopLimit(ttl) => Some(ttl),
        _ => None,
    });
    // Only a sender on the same link can deliver the highest TTL.
    if port == SINGLE_HOP_PORT && ttl != Some(MAX_TTL.into()) {
        return Ok(None);
    }
    let source = message.address.and_then(|address| match address.as_sockaddr_in() {
        Some(address) => Some(IpAddr::V4(address.ip())),
        None => address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())),
    });
    let length = message.bytes;
    Ok(source.zip(Packet::decode(&bytes[..length])))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn single_hop_accepts_only_the_peer_with_the_highest_ttl() {
        let listeners = Listeners::default();
        let mut transport =
            Transport::open(&listeners, ([127, 0, 0, 2], SINGLE_HOP_PORT).into(), None).unwrap();
        let _other = Transport::open(&listeners, ([127, 0, 0, 3], SINGLE_HOP_PORT).into(), None).unwrap();
        let packet = Packet::decode(&crate::fuzzing::bfd_examples()[0]).unwrap();
        for (multiplier, source, ttl) in
            [(1, "127.0.0.2:0", 254), (2, "127.0.0.3:0", 255), (3, "127.0.0.2:0", 255)]
        {
            let sender = std::net::UdpSocket::bind(source).unwrap();
            sender.set_ttl(ttl).unwrap();
            sender
                .send_to(&Packet { multiplier, ..packet }.encode(), ("127.0.0.1", SINGLE_HOP_PORT))
                .unwrap();
        }
        assert_eq!(transport.receive().await.unwrap().multiplier, 3);
    }
}
