//! One smoltcp client connection. It consumes and produces IP packets, and does no I/O.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use smoltcp::iface::{Config, Interface, SocketHandle, SocketSet};
use smoltcp::phy::{Checksum, Device, DeviceCapabilities, Medium, RxToken, TxToken};
use smoltcp::socket::tcp::{Socket, SocketBuffer};
use smoltcp::time::Instant;
use smoltcp::wire::{HardwareAddress, IpCidr};

/// Bounds in bytes on the packets in both directions. Small packets pass a path whose MTU is lower than the first hop's.
const MAX_MTU: usize = 1200;
const MIN_MTU: usize = 256;
const RECEIVE_BUFFER_BYTES: usize = 8 * 1024;
const SEND_BUFFER_BYTES: usize = 2 * 1024;

pub(super) struct Connection {
    interface: Interface,
    sockets: SocketSet<'static>,
    handle: SocketHandle,
    queues: Queues,
    opened: std::time::Instant,
}

impl Connection {
    /// The first [`Connection::poll`] returns the SYN.
    pub fn open(local: SocketAddr, remote: SocketAddr, mtu: usize) -> io::Result<Connection> {
        let mut queues = Queues { mtu: mtu.clamp(MIN_MTU, MAX_MTU), incoming: None, outgoing: Vec::new() };
        let mut config = Config::new(HardwareAddress::Ip);
        config.random_seed = rand::random();
        let mut interface = Interface::new(config, &mut queues, Instant::ZERO);
        // With a prefix length of 0, the VIP needs no route.
        interface.update_ip_addrs(|addresses| addresses.extend([IpCidr::new(local.ip().into(), 0)]));

        let buffer = |size| SocketBuffer::new(vec![0; size]);
        let mut socket = Socket::new(buffer(RECEIVE_BUFFER_BYTES), buffer(SEND_BUFFER_BYTES));
        socket.set_ack_delay(None);
        socket.set_nagle_enabled(false);
        let connected =
            socket.connect(interface.context(), (remote.ip(), remote.port()), (local.ip(), local.port()));
        connected.map_err(|error| io::Error::other(error.to_string()))?;

        let mut sockets = SocketSet::new(Vec::new());
        let handle = sockets.add(socket);
        Ok(Connection { interface, sockets, handle, queues, opened: std::time::Instant::now() })
    }

    pub fn socket(&mut self) -> &mut Socket<'static> {
        self.sockets.get_mut(self.handle)
    }

    pub fn receive(&mut self, packet: Vec<u8>) {
        self.queues.incoming = Some(packet);
        self.interface.poll_ingress_single(self.now(), &mut self.queues, &mut self.sockets);
    }

    /// Returns the packets to send now.
    pub fn poll(&mut self) -> Vec<Vec<u8>> {
        self.interface.poll(self.now(), &mut self.queues, &mut self.sockets);
        std::mem::take(&mut self.queues.outgoing)
    }

    /// Returns the time until the next retransmission, if one is scheduled.
    pub fn poll_delay(&mut self) -> Option<Duration> {
        self.interface.poll_delay(self.now(), &self.sockets).map(Duration::from)
    }

    fn now(&self) -> Instant {
        Instant::ZERO + self.opened.elapsed().into()
    }
}

struct Queues {
    mtu: usize,
    incoming: Option<Vec<u8>>,
    outgoing: Vec<Vec<u8>>,
}

struct Incoming(Vec<u8>);
struct Outgoing<'a>(&'a mut Vec<Vec<u8>>);

impl Device for Queues {
    type RxToken<'a> = Incoming;
    type TxToken<'a> = Outgoing<'a>;

    fn receive(&mut self, _: Instant) -> Option<(Incoming, Outgoing<'_>)> {
        Some((Incoming(self.incoming.take()?), Outgoing(&mut self.outgoing)))
    }

    fn transmit(&mut self, _: Instant) -> Option<Outgoing<'_>> {
        Some(Outgoing(&mut self.outgoing))
    }

    fn capabilities(&self) -> DeviceCapabilities {
        let mut capabilities = DeviceCapabilities::default();
        capabilities.medium = Medium::Ip;
        capabilities.max_transmission_unit = self.mtu;
        // Packets from a virtual interface arrive with incomplete checksums.
        capabilities.checksum.ipv4 = Checksum::Tx;
        capabilities.checksum.tcp = Checksum::Tx;
        capabilities
    }
}

impl RxToken for Incoming {
    fn consume<R, F: FnOnce(&[u8]) -> R>(self, read: F) -> R {
        read(&self.0)
    }
}

impl TxToken for Outgoing<'_> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, length: usize, write: F) -> R {
        let mut packet = vec![0; length];
        let result = write(&mut packet);
        self.0.push(packet);
        result
    }
}
