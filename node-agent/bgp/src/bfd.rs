//! Bidirectional Forwarding Detection in asynchronous mode (RFC 5880, 5881 and 5883), without authentication or echo.

pub mod machine;
pub mod packet;
mod transport;

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use tokio::sync::{Notify, watch};
use tokio::time::{sleep, sleep_until};
use tracing::warn;

use self::machine::Machine;
pub use self::transport::Listeners;
use self::transport::{MULTIHOP_PORT, SINGLE_HOP_PORT, Transport};
use crate::channels::Reporter;
use crate::{Bfd, PeerConfig};

const BIND_RETRY_DELAY: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    peer: SocketAddr,
    source: Option<IpAddr>,
    timers: Bfd,
    restart_time: Option<Duration>,
}

impl Settings {
    pub fn of(config: &PeerConfig) -> Option<Self> {
        let mut peer = config.address;
        peer.set_port(if config.multihop { MULTIHOP_PORT } else { SINGLE_HOP_PORT });
        Some(Self { peer, source: config.source, timers: config.bfd?, restart_time: config.graceful_restart })
    }
}

/// Runs BFD with one peer until `updates` closes, and notifies `failed` whenever a working path fails.
pub async fn run(
    mut updates: watch::Receiver<Option<Settings>>,
    listeners: &Listeners,
    reporter: &Reporter,
    failed: &Notify,
) {
    while updates.has_changed().is_ok() {
        let settings = *updates.borrow_and_update();
        let bfd_is_up = if settings.is_some() { Some(false) } else { None };
        reporter.update(|status| status.bfd_is_up = bfd_is_up);
        let Some(settings) = settings else {
            _ = updates.changed().await;
            continue;
        };
        let transport = tokio::select! {
            transport = open_transport(listeners, settings) => transport,
            _ = updates.changed() => continue,
        };
        let machine = Machine::new(settings.timers, Instant::now());
        Session { settings, transport, machine }.run(&mut updates, reporter, failed).await;
    }
}

async fn open_transport(listeners: &Listeners, Settings { peer, source, .. }: Settings) -> Transport {
    let mut has_warned = false;
    loop {
        match Transport::open(listeners, peer, source) {
            Ok(transport) => return transport,
            Err(_) if has_warned => {}
            Err(error) => {
                warn!(%error, port = peer.port(), "cannot use BFD's UDP port; BGP continues without BFD")
            }
        }
        has_warned = true;
        sleep(BIND_RETRY_DELAY).await;
    }
}

struct Session {
    settings: Settings,
    transport: Transport,
    machine: Machine,
}

impl Session {
    /// Returns when BFD between these addresses is no longer wanted.
    async fn run(
        mut self,
        updates: &mut watch::Receiver<Option<Settings>>,
        reporter: &Reporter,
        failed: &Notify,
    ) {
        loop {
            tokio::select! {
                biased;
                changed = updates.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    let Some(next) = *updates.borrow_and_update() else { break };
                    if next.peer != self.settings.peer || next.source != self.settings.source {
                        break;
                    }
                    self.settings = next;
                    self.machine.set_timers(next.timers);
                }
                Some(packet) = self.transport.receive() => self.machine.receive(&packet, Instant::now()),
                () = sleep_until(self.machine.deadline().into()) => {}
            }
            while let Some(packet) = self.machine.advance(Instant::now()) {
                self.transport.send(&packet);
            }
            reporter.update(|status| status.bfd_is_up = Some(self.machine.is_up()));
            if self.machine.take_failure() {
                failed.notify_waiters();
            }
        }
        self.transport.send_last(&self.machine.disable());
    }
}

impl Drop for Session {
    /// A session that is still up belongs to a speaker that is stopping. The router is asked to wait for its successor.
    fn drop(&mut self) {
        if let Some(packet) = self.settings.restart_time.and_then(|time| self.machine.pause(time)) {
            self.transport.send_last(&packet);
        }
    }
}
