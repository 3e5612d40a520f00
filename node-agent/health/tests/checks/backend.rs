//! A simulated backend at the far end of a GUE tunnel. It uses no socket.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use etherparse::{PacketBuilder, SlicedPacket, TransportSlice};
use sluice_abi::{NextHop, PROBE_ETHER_TYPE, ProbeKey, signal};
use sluice_tunnel::{Sessions, Tunnel, Wire, to_abi};
use smoltcp::iface::{Config, Interface, SocketSet};
use smoltcp::phy::{Device, DeviceCapabilities, Medium, RxToken, TxToken};
use smoltcp::socket::tcp::{Socket, SocketBuffer};
use smoltcp::time::Instant;
use smoltcp::wire::{HardwareAddress, IpCidr};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::PATIENCE;

/// Bytes of the Ethernet, IPv4 and UDP headers before the inner packet.
const OUTER: usize = 14 + 20 + 8;
/// The backend listens on this TCP port, and echoes IPv4 datagrams on it.
pub const OPEN_PORT: u16 = 80;

#[derive(Clone, Default)]
pub struct Behaviour {
    pub has_agent: bool,
    /// The number of frames that are lost at the start.
    pub loses: usize,
    /// The bytes that follow a complete HTTP request.
    pub response: String,
    pub never_closes: bool,
}

#[derive(Default)]
pub struct Seen {
    pub registered: BTreeSet<ProbeKey>,
    pub fins: usize,
    pub resets: usize,
    pub largest_reply: usize,
}

pub struct Backend {
    frames: mpsc::UnboundedSender<Vec<u8>>,
    seen: Mutex<Seen>,
}

/// Returns the tunnel to a port of the VIP.
pub fn tunnel(is_ipv6: bool, port: u16) -> Tunnel {
    let [local, vip] = if is_ipv6 { ["2001:db8::1", "2001:db8:1::80"] } else { ["192.0.2.1", "203.0.113.1"] }
        .map(|address| address.parse::<IpAddr>().expect("an address"));
    let hop = NextHop { source: to_abi([192, 0, 2, 1].into()), mtu: 1500, ..NextHop::default() };
    Tunnel { backend: [192, 0, 2, 12].into(), hop, is_gue: true, local, vip: SocketAddr::new(vip, port) }
}

impl Backend {
    pub fn start(behaviour: Behaviour) -> (Arc<Backend>, Sessions) {
        let (frames, queue) = mpsc::unbounded_channel();
        let backend = Arc::new(Backend { frames, seen: Mutex::default() });
        let sessions = Sessions::new(backend.clone());
        tokio::spawn(backend.clone().serve(behaviour, queue, sessions.clone()));
        (backend, sessions)
    }

    pub fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().expect("a lock")
    }

    /// Waits until all sessions have ended, and returns the numbers of FINs and resets that they sent.
    pub async fn endings(&self) -> (usize, usize) {
        let ended = async {
            while !self.seen().registered.is_empty() {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(PATIENCE, ended).await.expect("the sessions end");
        let seen = self.seen();
        (seen.fins, seen.resets)
    }

    async fn serve(
        self: Arc<Self>,
        behaviour: Behaviour,
        mut queue: mpsc::UnboundedReceiver<Vec<u8>>,
        to: Sessions,
    ) {
        let mut server = Server::new();
        for _ in 0..behaviour.loses {
            queue.recv().await;
        }
        while let Some(frame) = queue.recv().await {
            let packet = &frame[OUTER..];
            let is_ping = frame[18..20] == (signal::PING as u16).to_be_bytes();
            let replies = if is_ping && behaviour.has_agent {
                vec![packet.to_vec()]
            } else {
                server.handle(packet, &behaviour)
            };
            for reply in replies {
                let mut seen = self.seen();
                seen.largest_reply = seen.largest_reply.max(reply.len());
                drop(seen);
                to.deliver(&[&[0; 12][..], &PROBE_ETHER_TYPE.to_be_bytes(), &reply].concat());
            }
        }
    }
}

impl Wire for Backend {
    fn send(&self, _: u32, frame: &[u8]) -> io::Result<()> {
        if let Some(TransportSlice::Tcp(tcp)) =
            SlicedPacket::from_ip(&frame[OUTER..]).expect("a packet").transport
        {
            let mut seen = self.seen();
            seen.fins += usize::from(tcp.fin());
            seen.resets += usize::from(tcp.rst());
        }
        self.frames.send(frame.to_vec()).map_err(io::Error::other)
    }

    fn register(&self, key: &ProbeKey) -> io::Result<()> {
        assert!(self.seen().registered.insert(*key), "two sessions share a port");
        Ok(())
    }

    fn unregister(&self, key: &ProbeKey) -> io::Result<()> {
        self.seen().registered.remove(key);
        Ok(())
    }
}

/// A TCP stack that accepts one connection. It verifies checksums, and sends wrong ones.
struct Server {
    interface: Interface,
    sockets: SocketSet<'static>,
    request: Vec<u8>,
}

impl Server {
    fn new() -> Server {
        let mut interface =
            Interface::new(Config::new(HardwareAddress::Ip), &mut Link::default(), Instant::now());
        let vips = [false, true].map(|is_ipv6| IpCidr::new(tunnel(is_ipv6, 0).vip.ip().into(), 0));
        interface.update_ip_addrs(|addresses| addresses.extend(vips));
        let mut socket = Socket::new(SocketBuffer::new(vec![0; 512]), SocketBuffer::new(vec![0; 1 << 16]));
        socket.set_ack_delay(None);
        socket.listen(OPEN_PORT).expect("listening");
        let mut sockets = SocketSet::new(Vec::new());
        sockets.add(socket);
        Server { interface, sockets, request: Vec::new() }
    }

    fn handle(&mut self, packet: &[u8], behaviour: &Behaviour) -> Vec<Vec<u8>> {
        if let Some(TransportSlice::Udp(udp)) = SlicedPacket::from_ip(packet).expect("a packet").transport {
            let mut echo = Vec::new();
            let builder =
                PacketBuilder::ipv4([203, 0, 113, 1], [192, 0, 2, 1], 64).udp(OPEN_PORT, udp.source_port());
            builder.write(&mut echo, udp.payload()).expect("a packet");
            return if udp.destination_port() == OPEN_PORT { vec![echo] } else { vec![] };
        }
        let mut link = Link { incoming: Some(packet.to_vec()), outgoing: Vec::new() };
        self.interface.poll(Instant::now(), &mut link, &mut self.sockets);
        let (handle, _) = self.sockets.iter().next().expect("a socket");
        let socket: &mut Socket = self.sockets.get_mut(handle);
        while socket.can_recv() {
            socket.recv(|bytes| (bytes.len(), self.request.extend(&*bytes))).expect("data");
        }
        if self.request.ends_with(b"\r\n\r\n") {
            self.request.clear();
            socket.send_slice(behaviour.response.as_bytes()).expect("room");
        }
        if socket.may_send() && !socket.may_recv() && !behaviour.never_closes {
            socket.close();
        }
        self.interface.poll(Instant::now(), &mut link, &mut self.sockets);
        let tcp_checksum = if packet[0] >> 4 == 6 { 40 + 16 } else { 20 + 16 };
        link.outgoing.iter_mut().for_each(|reply| reply[tcp_checksum] ^= 0x55);
        link.outgoing
    }
}

#[derive(Default)]
struct Link {
    incoming: Option<Vec<u8>>,
    outgoing: Vec<Vec<u8>>,
}

struct Incoming(Vec<u8>);
struct Outgoing<'a>(&'a mut Vec<Vec<u8>>);

impl Device for Link {
    type RxToken<'a> = Incoming;
    type TxToken<'a> = Outgoing<'a>;

    fn receive(&mut self, _: Instant) -> Option<(Incoming, Outgoing<'_>)> {
        self.incoming.take().map(|packet| (Incoming(packet), Outgoing(&mut self.outgoing)))
    }

    fn transmit(&mut self, _: Instant) -> Option<Outgoing<'_>> {
        Some(Outgoing(&mut self.outgoing))
    }

    fn capabilities(&self) -> DeviceCapabilities {
        let mut capabilities = DeviceCapabilities::default();
        (capabilities.medium, capabilities.max_transmission_unit) = (Medium::Ip, 9000);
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
        self.0.push(vec![0; length]);
        write(self.0.last_mut().expect("just added"))
    }
}
