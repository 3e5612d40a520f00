//! Channels and shared types that connect the client to the rest of the agent.
//!
//! One struct bundles the channels. Those that carry state hold only the latest value.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use sluice_plan::Hash;
use sluice_proto::v1;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::AppliedVersion;
use crate::Update;

pub struct ClientChannels {
    /// The applied state. The `Hello` reports it, and updates are verified against it.
    pub applied: watch::Receiver<AppliedVersion>,
    /// The apply result of each resource. It is sent after the `Hello` and whenever it changes.
    pub verdicts: watch::Receiver<v1::Verdicts>,
    pub telemetry: watch::Receiver<Telemetry>,
    /// Verified updates whose shards are stored. The stream blocks while this channel is full.
    pub updates: mpsc::Sender<Update>,
    pub shards: Arc<dyn ShardStore>,
    /// Announces the operator's addresses before each connection, so that the failsafe passes its replies.
    pub dialling: mpsc::Sender<Dialling>,
    pub link: watch::Sender<LinkState>,
    /// The total bytes of the messages received from the operator, excluding TLS overhead.
    pub received: Arc<AtomicU64>,
    /// The total bytes of the messages sent to the operator, excluding TLS overhead.
    pub sent: Arc<AtomicU64>,
    /// Notified when the network configuration changes, which ends the backoff early.
    pub network: Arc<Notify>,
    /// The operator's latest request for drop samples. Its duration counts from its arrival.
    pub sampling: watch::Sender<v1::SampleRequest>,
    /// The time of the operator's last heartbeat. Only heartbeats prove contact with a quorum, because a partitioned replica
    /// still sends other messages.
    pub last_heartbeat: watch::Sender<Instant>,
    /// The last heartbeat's `granted_turn`. It is set before `last_heartbeat` changes.
    pub granted_turn: watch::Sender<u64>,
    /// The networks that may read metrics. Heartbeats name their version, and the operator answers with any other one.
    pub trusted_networks: watch::Sender<v1::TrustedNetworks>,
    /// Drop samples. Batches that were queued for a previous stream are discarded.
    pub samples: mpsc::Receiver<v1::SampleBatch>,
    /// Batches that wait while there is no stream are discarded, because the operator would count them as current.
    pub flows: mpsc::Receiver<v1::FlowBatch>,
    /// The capture that the operator requested last.
    pub capture: watch::Sender<v1::CaptureLease>,
    pub captured: mpsc::Receiver<v1::CaptureBatch>,
    /// The steps of a traffic check, and their results.
    pub check_steps: mpsc::Sender<v1::CheckStep>,
    pub observations: mpsc::Receiver<v1::CheckObservation>,
}

/// The on-disk store of address sets. Its methods may block.
pub trait ShardStore: Send + Sync {
    /// Returns the `shards` that are not stored. All of `shards` are retained until the next call, even if no active set uses
    /// them.
    fn missing(&self, shards: &[Hash]) -> Result<Vec<Hash>, String>;

    /// Returns the encoded manifest of the active address set with this hash.
    fn manifest(&self, set: Hash) -> Result<Option<Vec<u8>>, String>;

    /// Returns once the shards are stored.
    fn put(&self, shards: &[(Hash, Bytes)]) -> Result<(), String>;
}

/// The node's latest measurements, as absolute values.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Telemetry {
    pub counters: Vec<v1::CounterSample>,
    pub backends: Vec<v1::BackendHealth>,
    pub services: v1::ServiceStates,
    pub stats: BTreeMap<String, u64>,
    /// When the counters and statistics were read, in Unix milliseconds.
    pub measured_at: i64,
    pub facts: v1::NodeFacts,
    /// `None` until the load balancer's tasks have started.
    pub layer2: Option<v1::Layer2Report>,
    pub bgp: Vec<v1::BgpSession>,
    /// XDP exception counts by reason. They are not sent to the operator.
    pub exceptions: BTreeMap<String, u64>,
    /// External changes to the node's interfaces, programs, pins and sets, by kind.
    pub drift: BTreeMap<String, DriftCount>,
}

/// The occurrences of one kind of drift.
#[derive(Clone, Debug, PartialEq)]
pub struct DriftCount {
    /// The number of occurrences since the agent started.
    pub count: u64,
    /// The interface or address set of the last occurrence. Empty if it concerned the whole node.
    pub place: String,
    pub repaired: bool,
    pub at: Instant,
}

/// The endpoints that the client is about to dial. `allowed` is signalled once the failsafe passes their replies.
#[derive(Debug)]
pub struct Dialling {
    pub endpoints: Vec<SocketAddr>,
    pub allowed: oneshot::Sender<()>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum LinkState {
    #[default]
    Connecting,
    /// The stream is open.
    Connected(SocketAddr),
    /// Waiting for the next attempt. Holds the reason why the last one ended.
    Waiting(String),
}
