//! Tells a node whose agent is away from one that has failed. The nodes cannot, because they may have no tunnel for their pings.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use sluice_index::{Desired, Monotonic};
use sluice_status::{NodeRegistry, NodeState};
use tokio::net::TcpStream;
use tokio::time::{interval, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::clock::monotonic_now;

/// The failsafe keeps the ports of the kubelet and of SSH open for the cluster.
const PORTS: [u16; 2] = [10250, 22];
const INTERVAL: Duration = Duration::from_secs(1);
/// A kernel counts as dead after this time without an answer.
const SILENCE_MS: i64 = 4_000;
/// An agent that has been away for this long is not being upgraded. Its node follows no change, and gives up its addresses.
const MAX_ABSENCE_MS: i64 = 120_000;

/// The probes of the owners that have no connection, by node.
#[derive(Default)]
pub struct Liveness(BTreeMap<String, Probe>);

struct Probe {
    /// In monotonic milliseconds.
    answered_at: Arc<AtomicI64>,
    _task: AbortOnDropHandle<()>,
}

impl Liveness {
    /// Probes those of the `owners` whose agent is away.
    pub fn watch<'a>(
        &mut self,
        owners: impl Iterator<Item = &'a str>,
        desired: &Desired,
        registry: &NodeRegistry,
    ) {
        let mut previous = std::mem::take(&mut self.0);
        for name in owners {
            let Some(node) = registry.nodes().get(name).filter(|node| !node.connected) else { continue };
            let internal = desired.nodes.as_ref().and_then(|nodes| nodes.get(name)?.internal_address);
            let Some(address) = internal.or_else(|| node.facts.addresses.first()?.parse().ok()) else {
                continue;
            };
            if !self.0.contains_key(name) {
                self.0
                    .insert(name.to_owned(), previous.remove(name).unwrap_or_else(|| Probe::start(address)));
            }
        }
    }

    /// Whether the node has an agent, or a kernel that answers while the agent is away.
    pub fn is_alive(&self, name: &str, node: &NodeState, now: Monotonic) -> bool {
        let has_answered =
            |probe: &Probe| now < Monotonic(probe.answered_at.load(Ordering::Relaxed)) + SILENCE_MS;
        let may_return = now < node.reconnect_deadline + MAX_ABSENCE_MS;
        !node.is_unreachable(now) || (may_return && self.0.get(name).is_some_and(has_answered))
    }

    pub fn next_check(&self, now: Monotonic) -> Option<Monotonic> {
        (!self.0.is_empty()).then(|| now + INTERVAL.as_millis() as i64)
    }
}

impl Probe {
    fn start(address: IpAddr) -> Probe {
        let answered_at = Arc::new(AtomicI64::new(i64::MIN));
        let shared = answered_at.clone();
        let task = tokio::spawn(async move {
            let mut ticks = interval(INTERVAL);
            loop {
                ticks.tick().await;
                for port in PORTS {
                    if answers(address, port).await {
                        shared.store(monotonic_now().0, Ordering::Relaxed);
                        break;
                    }
                }
            }
        });
        Probe { answered_at, _task: AbortOnDropHandle::new(task) }
    }
}

/// A refusal comes from the node's kernel too.
async fn answers(address: IpAddr, port: u16) -> bool {
    match timeout(INTERVAL / 2, TcpStream::connect((address, port))).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => error.kind() == ErrorKind::ConnectionRefused,
        Err(_) => false,
    }
}
