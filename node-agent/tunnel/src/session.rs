//! Health check sessions. A session owns a local port for a single exchange with a VIP.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use sluice_abi::{FIRST_PROBE_PORT, ProbeKey};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::reply::{self, Reply};
use crate::{Tunnel, encapsulate};

const PORT_COUNT: u16 = u16::MAX - FIRST_PROBE_PORT + 1;
/// Further sessions wait. The limit keeps a quarter of the ports free, so that a check rarely skips many.
const MAX_SESSIONS: usize = PORT_COUNT as usize / 4 * 3;
/// Packets that may wait for each session. Further ones are dropped.
const QUEUE_LENGTH: usize = 32;

/// The kernel's side of the sessions. Tests replace it.
pub trait Wire: Send + Sync {
    fn send(&self, ifindex: u32, frame: &[u8]) -> io::Result<()>;
    /// Makes the program hand this session's replies to the agent.
    fn register(&self, key: &ProbeKey) -> io::Result<()>;
    fn unregister(&self, key: &ProbeKey) -> io::Result<()>;
}

/// The local ports of one check. It uses them in sequence, so the backend's TIME_WAIT state has ended before a port recurs.
#[derive(Debug)]
pub struct Ports(u16);

impl Ports {
    /// Any number is a valid start.
    pub fn starting_at(random: u16) -> Ports {
        Ports(random % PORT_COUNT)
    }

    fn advance(&mut self) -> u16 {
        let port = FIRST_PROBE_PORT + self.0;
        self.0 = (self.0 + 1) % PORT_COUNT;
        port
    }
}

/// All open sessions of this node.
#[derive(Clone)]
pub struct Sessions {
    wire: Arc<dyn Wire>,
    queues: Arc<Mutex<HashMap<ProbeKey, mpsc::Sender<Reply>>>>,
    capacity: Arc<Semaphore>,
}

impl Sessions {
    pub fn new(wire: Arc<dyn Wire>) -> Sessions {
        Sessions { wire, queues: Arc::default(), capacity: Arc::new(Semaphore::new(MAX_SESSIONS)) }
    }

    /// Opens a session on the next free port. It waits while too many sessions are open.
    pub async fn open(&self, tunnel: Tunnel, ports: &mut Ports) -> io::Result<Session> {
        let permit = self.capacity.clone().acquire_owned().await.map_err(io::Error::other)?;
        let (queue, replies) = mpsc::channel(QUEUE_LENGTH);

        let mut queues = self.queues();
        let (port, key) = loop {
            let port = ports.advance();
            let key = reply::key(tunnel.vip.ip(), tunnel.local, port);
            if !queues.contains_key(&key) {
                break (port, key);
            }
        };
        self.wire.register(&key)?;
        queues.insert(key, queue);
        Ok(Session { sessions: self.clone(), tunnel, port, key, replies, _permit: permit })
    }

    /// Passes a received frame to its session, if it has one.
    pub fn deliver(&self, frame: &[u8]) {
        let Some(incoming) = reply::parse(frame) else { return };
        let queues = self.queues();
        if let Some(queue) = queues.get(&incoming.as_reply) {
            _ = queue.try_send(Reply::FromVip(incoming.packet.to_vec()));
        } else if let Some(queue) = queues.get(&incoming.as_pong) {
            _ = queue.try_send(Reply::Pong(incoming.packet.to_vec()));
        }
    }

    fn queues(&self) -> MutexGuard<'_, HashMap<ProbeKey, mpsc::Sender<Reply>>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sends IP packets through the tunnel and receives their replies. Dropping it frees the port.
pub struct Session {
    sessions: Sessions,
    tunnel: Tunnel,
    port: u16,
    key: ProbeKey,
    replies: mpsc::Receiver<Reply>,
    _permit: OwnedSemaphorePermit,
}

impl Session {
    pub fn tunnel(&self) -> &Tunnel {
        &self.tunnel
    }

    /// Returns the source that the inner packets must have.
    pub fn local(&self) -> SocketAddr {
        SocketAddr::new(self.tunnel.local, self.port)
    }

    pub fn send(&self, packet: &[u8], signal: u32) -> io::Result<()> {
        let frame = encapsulate(packet, &self.tunnel.target(), self.port.into(), signal);
        self.sessions.wire.send(self.tunnel.hop.ifindex, &frame.ok_or(io::ErrorKind::InvalidInput)?)
    }

    /// Waits for the next packet. Cancelling it loses none.
    pub async fn receive(&mut self) -> Reply {
        self.replies.recv().await.expect("the sender stays in the table until the session is dropped")
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // The lock keeps another session from registering the same key in between.
        let mut queues = self.sessions.queues();
        if let Err(error) = self.sessions.wire.unregister(&self.key) {
            tracing::debug!(%error, "cannot unregister a health check");
        }
        queues.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::reply::tests::frame;

    const VIP: [u8; 4] = [203, 0, 113, 1];
    const LOCAL: [u8; 4] = [192, 0, 2, 1];

    #[derive(Default)]
    struct Registry(Mutex<BTreeSet<u64>>);

    impl Wire for Registry {
        fn send(&self, _: u32, _: &[u8]) -> io::Result<()> {
            Ok(())
        }

        fn register(&self, key: &ProbeKey) -> io::Result<()> {
            self.0.lock().expect("a lock").insert(key.port);
            Ok(())
        }

        fn unregister(&self, key: &ProbeKey) -> io::Result<()> {
            self.0.lock().expect("a lock").remove(&key.port);
            Ok(())
        }
    }

    async fn open(sessions: &Sessions, start: u16) -> Session {
        let (backend, hop) = ([192, 0, 2, 12].into(), Default::default());
        let tunnel = Tunnel { backend, hop, is_gue: false, local: LOCAL.into(), vip: (VIP, 53).into() };
        sessions.open(tunnel, &mut Ports::starting_at(start)).await.expect("a session")
    }

    #[tokio::test]
    async fn a_busy_port_is_skipped_and_registered_until_its_session_ends() {
        let registry = Arc::new(Registry::default());
        let sessions = Sessions::new(registry.clone());
        let (first, second) = (open(&sessions, u16::MAX).await, open(&sessions, u16::MAX).await);
        assert_eq!([first.local().port(), second.local().port()], [u16::MAX, FIRST_PROBE_PORT]);
        drop(second);
        assert_eq!(*registry.0.lock().expect("a lock"), [65_535].into());
    }

    #[tokio::test]
    async fn replies_and_pongs_reach_only_their_session() {
        let sessions = Sessions::new(Arc::new(Registry::default()));
        let (mut first, second) = (open(&sessions, 0).await, open(&sessions, 1).await);
        let (local, vip) = ((LOCAL, first.local().port()), (VIP, 53));
        for frame in [frame(([203, 0, 113, 2], 53), local), frame(vip, local), frame(local, vip)] {
            sessions.deliver(&frame);
        }
        assert_eq!(first.receive().await, Reply::FromVip(frame(vip, local)[14..].to_vec()));
        assert_eq!(first.receive().await, Reply::Pong(frame(local, vip)[14..].to_vec()));
        assert!(first.replies.is_empty() && second.replies.is_empty());
    }
}
