//! Legitimate UDP surges between real sockets of the hub and the first edge. Each resembles a flood from one side.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context;
use nix::sys::socket::{setsockopt, sockopt};

use super::{FLOOD_RATE, SERVER};
use crate::harness::fleet::Fleet;

/// Packets per second. That is three times the protection's threshold.
pub const SURGE_RATE: u64 = FLOOD_RATE / 2;
/// No surge outlasts this.
const LONGEST: Duration = Duration::from_secs(120);
const RECEIVE_BUFFER: usize = 64 << 20;
/// The edge has received everything once it has been quiet for this long.
const QUIET: Duration = Duration::from_millis(300);
const FIRST_PEER: Ipv4Addr = Ipv4Addr::new(198, 18, 200, 1);

#[derive(Clone, Copy, Debug)]
pub struct Surge {
    pub name: &'static str,
    peers: u32,
    peer_port: u16,
    edge_port: u16,
    length: usize,
    role: Role,
}

/// The edge's part in the flows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// The edge opens each flow with one request.
    Client,
    /// The edge answers every packet.
    Server,
    Listener,
}

/// A memcached reflection has the same source port and length.
pub const CACHE_READS: Surge = Surge {
    name: "reads from 24 memcached servers",
    peers: 24,
    peer_port: 11_211,
    edge_port: 7001,
    length: 1400,
    role: Role::Client,
};

pub const SURGES: [Surge; 4] = [
    CACHE_READS,
    Surge {
        name: "large answers from 300 DNS servers",
        peers: 300,
        peer_port: 53,
        edge_port: 7002,
        length: 1100,
        role: Role::Client,
    },
    Surge {
        name: "500 players on a new port",
        peers: 500,
        peer_port: 27_005,
        edge_port: 7003,
        length: 120,
        role: Role::Server,
    },
    Surge {
        name: "30 one-way streams",
        peers: 30,
        peer_port: 5004,
        edge_port: 7004,
        length: 1316,
        role: Role::Listener,
    },
];

/// A surge that stops on drop.
pub struct Surging {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    is_stopped: AtomicBool,
    has_sent_all: AtomicBool,
    sent: AtomicU64,
    received: AtomicU64,
}

impl Surge {
    pub fn start(self, fleet: &Fleet) -> anyhow::Result<Surging> {
        let (edge, server) = (&fleet.edges[0], SocketAddr::new(SERVER, self.edge_port));
        let addresses: Vec<SocketAddr> = (0..self.peers)
            .map(|number| (Ipv4Addr::from_bits(FIRST_PEER.to_bits() + number), self.peer_port).into())
            .collect();
        let socket =
            edge.netns.spawn(move || UdpSocket::bind(server)).join().ok().context("binding panicked")??;
        setsockopt(&socket, sockopt::RcvBufForce, &RECEIVE_BUFFER)?;
        socket.set_read_timeout(Some(QUIET))?;
        let to_bind = addresses.clone();
        let peers =
            fleet.hub.spawn(move || to_bind.iter().map(UdpSocket::bind).collect::<Result<Vec<_>, _>>());
        let peers = peers.join().ok().context("binding panicked")??;
        for address in addresses.iter().filter(|_| self.role == Role::Client) {
            socket.send_to(b"request", address)?;
        }
        let shared = Arc::<Shared>::default();
        let (sending, receiving) = (shared.clone(), shared.clone());
        let threads = vec![
            std::thread::spawn(move || self.send(&peers, server, &sending)),
            std::thread::spawn(move || self.receive(&socket, &receiving)),
        ];
        Ok(Surging { shared, threads })
    }

    fn send(self, peers: &[UdpSocket], server: SocketAddr, shared: &Shared) {
        let (started, payload) = (Instant::now(), vec![b'a'; self.length]);
        for (number, peer) in (0..).zip(peers.iter().cycle()) {
            if shared.is_stopped.load(Ordering::Relaxed) || started.elapsed() > LONGEST {
                break;
            }
            shared.sent.fetch_add(peer.send_to(&payload, server).is_ok().into(), Ordering::Relaxed);
            if number % 32 == 0 {
                std::thread::sleep(
                    (Duration::from_secs(number) / SURGE_RATE as u32).saturating_sub(started.elapsed()),
                );
            }
        }
        shared.has_sent_all.store(true, Ordering::Relaxed);
    }

    fn receive(self, socket: &UdpSocket, shared: &Shared) {
        loop {
            match socket.recv_from(&mut [0; 1]) {
                Ok((_, peer)) => {
                    shared.received.fetch_add(1, Ordering::Relaxed);
                    if self.role == Role::Server {
                        _ = socket.send_to(b"answer", peer);
                    }
                }
                Err(_) if shared.has_sent_all.load(Ordering::Relaxed) => return,
                Err(_) => {}
            }
        }
    }
}

impl Surging {
    /// Ends the surge, and returns the packets that were sent and those that were lost.
    pub fn finish(self) -> (u64, u64) {
        let shared = self.shared.clone();
        drop(self);
        let sent = shared.sent.load(Ordering::Relaxed);
        (sent, sent.saturating_sub(shared.received.load(Ordering::Relaxed)))
    }
}

impl Drop for Surging {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::Relaxed);
        self.threads.drain(..).for_each(|thread| _ = thread.join());
    }
}
