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
    /// What is enforced now. Hello tells it, and updates are verified against it.
    pub applied: watch::Receiver<AppliedVersion>,
    /// The state of each resource; sent after Hello and whenever it changes.
    pub verdicts: watch::Receiver<v1::Verdicts>,
    pub telemetry: watch::Receiver<Telemetry>,
    /// Verified updates whose shards are on the shelf, newest wins: a full channel holds the stream back.
    pub updates: mpsc::Sender<Update>,
    pub shards: Arc<dyn ShardStore>,
    /// Asked before each connection, so that the data plane lets the operator's answers in.
    pub dialling: mpsc::Sender<Dialling>,
    pub link: watch::Sender<LinkState>,
    /// Grows by the bytes of each message that the operator sends, before encryption.
    pub received: Arc<AtomicU64>,
    /// The same of what it is sent.
    pub sent: Arc<AtomicU64>,
    /// Notified when the network changed: a wait for the next attempt has lost its reason.
    pub network: Arc<Notify>,
    /// What the operator asked for last, from its arrival on.
    pub sampling: watch::Sender<v1::SampleRequest>,
    /// When the last heartbeat came: all else is sent by a replica that is cut off from the others, too.
    pub last_heartbeat: watch::Sender<Instant>,
    /// For the operator that asked; those of another are not sent.
    pub samples: mpsc::Receiver<v1::SampleBatch>,
    /// Batches that wait while there is no stream are discarded, because the operator would count them as current.
    pub flows: mpsc::Receiver<v1::FlowBatch>,
    /// The capture that the operator requested last.
    pub capture: watch::Sender<v1::CaptureLease>,
    pub captured: mpsc::Receiver<v1::CaptureBatch>,
}

/// Where address sets are kept, on disk. Its calls may block.
pub trait ShardStore: Send + Sync {
    /// Those of `shards` that are not there. All of them are kept until the next call, whether a set in force is made of
    /// them or not.
    fn missing(&self, shards: &[Hash]) -> Result<Vec<Hash>, String>;

    /// The encoded manifest of the address set with this hash, if it is in force.
    fn manifest(&self, set: Hash) -> Result<Option<Vec<u8>>, String>;

    /// Returns once they are on disk.
    fn put(&self, shards: &[(Hash, Bytes)]) -> Result<(), String>;
}

/// What the node measured last; absolute values.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Telemetry {
    pub counters: Vec<v1::CounterSample>,
    pub backends: Vec<v1::BackendHealth>,
    pub stats: BTreeMap<String, u64>,
    pub facts: v1::NodeFacts,
    /// What XDP failed at, by reason; stays on the node.
    pub exceptions: BTreeMap<String, u64>,
    /// What others did to interfaces, programs, pins and sets of this node, by what it was.
    pub drift: BTreeMap<String, DriftCount>,
}

/// Something that was not as the agent had left it.
#[derive(Clone, Debug, PartialEq)]
pub struct DriftCount {
    /// Times since the agent started.
    pub count: u64,
    /// Of the last time: interface or address set, empty of what belongs to the whole node.
    pub place: String,
    pub repaired: bool,
    pub at: Instant,
}

/// Endpoints that will be connected to; answered when their replies get in.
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
    /// Waiting for the next attempt; why the last one ended.
    Waiting(String),
}
