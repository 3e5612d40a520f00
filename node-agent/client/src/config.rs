//! Static configuration of the client: operator addresses, credential files, intervals and timeouts.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use sluice_proto::v1::Capabilities;

#[derive(Clone, Debug)]
pub struct Config {
    pub node: String,
    /// One or more `HOST:PORT`, separated by commas. Each address of a host counts as a replica.
    pub operator: String,
    /// The operator's last known addresses, used while its name cannot be resolved.
    pub known: Vec<SocketAddr>,
    /// Directory in which the operator's replicas publish their addresses; used while the name cannot be resolved.
    pub published: Option<PathBuf>,
    /// The PEM file of the operator's CA. It is read again for each connection.
    pub ca: PathBuf,
    /// The file with the enrollment token. It is read again for each enrollment, because bound tokens rotate.
    pub token: PathBuf,
    pub labels: BTreeMap<String, String>,
    pub version: String,
    pub boot_id: String,
    pub capabilities: Capabilities,
    pub intervals: Intervals,
}

/// The client's intervals and timeouts.
#[derive(Clone, Copy, Debug)]
pub struct Intervals {
    pub report: Duration,
    /// The heartbeat interval. Heartbeats only need to detect a hung process, because TCP keepalives detect a lost host.
    pub heartbeat: Duration,
    /// The heartbeat interval while the node waits for the confirmation of a plan.
    pub waiting: Duration,
    /// The minimum and maximum delay between connection attempts.
    pub backoff: (Duration, Duration),
    /// The initial timeout of a TCP handshake. It doubles after each timeout.
    pub connect: Duration,
    /// The additional time for the TLS handshake. An operator handles thousands of simultaneous handshakes in order, and a retry
    /// would start at the back of that queue.
    pub handshake: Duration,
    /// The initial time after which a host that acknowledges nothing counts as lost.
    pub dead_peer: Duration,
}

impl Default for Intervals {
    fn default() -> Self {
        Intervals {
            report: Duration::from_secs(1),
            heartbeat: Duration::from_secs(30),
            waiting: Duration::from_secs(1),
            backoff: (Duration::from_millis(200), Duration::from_secs(30)),
            connect: Duration::from_secs(5),
            handshake: Duration::from_secs(10),
            dead_peer: Duration::from_secs(2),
        }
    }
}
