//! The node that is checked: its open port, its rules, and the packets that each of them gets.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

use anyhow::Context;
use sluice_datapath::CheckRules;
use sluice_proto::v1::{CheckObservation, CheckStep};
use tokio::time::{Instant, sleep, sleep_until};

use crate::datapath_thread::DatapathHandle;

/// The port and the rules expire after this time, even if the leader is unreachable.
const LEASE: Duration = Duration::from_secs(60);
const COUNT_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// Limits the reads of one poll, in case other hosts flood the port.
const MAX_READS: usize = 1_000;
const ENDED: &str = "the check has expired, or the agent has restarted";

pub struct Target {
    kernel: DatapathHandle,
    port: Option<Port>,
}

struct Port {
    datagrams: UdpSocket,
    /// The kernel completes the handshakes. The agent never accepts the connections.
    _connections: TcpListener,
    token: [u8; 8],
    /// The source of the datagrams with the token.
    peer: Option<IpAddr>,
    /// The last reading of the armed rules' counter.
    drops: Option<u64>,
    expires_at: Instant,
}

impl Target {
    pub fn new(kernel: DatapathHandle) -> Target {
        Target { kernel, port: None }
    }

    /// Opens the step's port. It fails if another program uses the port, so the rules never apply to its traffic.
    pub async fn listen(&mut self, step: &CheckStep) -> anyhow::Result<()> {
        self.close().await?;
        let address: SocketAddr = step.target.parse()?;
        let bind = || io::Result::Ok((UdpSocket::bind(address)?, TcpListener::bind(address)?));
        let (datagrams, _connections) = bind().with_context(|| format!("cannot listen on {address}"))?;
        datagrams.set_nonblocking(true)?;
        tracing::info!(%address, "listening for a traffic check");
        let token = step.token.to_be_bytes();
        let expires_at = Instant::now() + LEASE;
        self.port = Some(Port { datagrams, _connections, token, peer: None, drops: None, expires_at });
        Ok(())
    }

    /// Arms rules that drop the peer's packets to the port.
    pub async fn arm_drop(&mut self) -> anyhow::Result<()> {
        let admits = false;
        self.arm(admits).await
    }

    /// Arms rules that let the peer in once it has answered a challenge.
    pub async fn arm_challenge(&mut self) -> anyhow::Result<()> {
        let admits = true;
        self.arm(admits).await
    }

    async fn arm(&mut self, admits: bool) -> anyhow::Result<()> {
        let port = self.port.as_mut().context(ENDED)?;
        let peer = port.peer.context("no datagram of the peer has arrived")?;
        let rules = CheckRules { target: port.datagrams.local_addr()?, peer, admits };
        self.kernel.call(move |datapath| datapath.set_check_rules(Some(rules))).await??;
        port.drops = Some(drops(&self.kernel).await?);
        Ok(())
    }

    /// Returns the packets since the last call, once there are `expected` or the wait is over.
    pub async fn count(&mut self, expected: u32) -> anyhow::Result<CheckObservation> {
        let port = self.port.as_mut().context(ENDED)?;
        let mut observation = CheckObservation::default();
        let end = Instant::now() + COUNT_TIMEOUT;
        loop {
            if let Some(previous) = port.drops {
                let current = drops(&self.kernel).await?;
                let new_drops = current.wrapping_sub(previous) as u32;
                observation.dropped = observation.dropped.saturating_add(new_drops);
                port.drops = Some(current);
            }
            port.read_datagrams(&mut observation);

            let received = observation.small_datagrams + observation.full_datagrams;
            if observation.dropped.saturating_add(received) >= expected || Instant::now() >= end {
                return Ok(observation);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    pub async fn close(&mut self) -> anyhow::Result<()> {
        if self.port.take().is_some() {
            self.kernel.call(|datapath| datapath.set_check_rules(None)).await??;
        }
        Ok(())
    }

    pub async fn expiry(&self) {
        match &self.port {
            Some(port) => sleep_until(port.expires_at).await,
            None => std::future::pending().await,
        }
    }
}

impl Port {
    fn read_datagrams(&mut self, observation: &mut CheckObservation) {
        // One byte more than the token tells a full-sized datagram from a small one.
        let mut buffer = [0; 9];
        for _ in 0..MAX_READS {
            let Ok((length, from)) = self.datagrams.recv_from(&mut buffer) else { return };
            match buffer[..length].strip_prefix(&self.token) {
                Some([]) => observation.small_datagrams += 1,
                Some(_) => observation.full_datagrams += 1,
                None => continue,
            }
            self.peer = Some(from.ip());
        }
    }
}

async fn drops(kernel: &DatapathHandle) -> anyhow::Result<u64> {
    let drops = kernel.call(|datapath| datapath.check_drops()).await??;
    drops.context(
        "the check's rules are not armed, because the protection has changed or uses all of the node's rules",
    )
}
