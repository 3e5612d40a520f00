//! Runs the client, with channels that let the test act as the rest of the agent.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use sluice_client::{
    AppliedVersion, ClientChannels, Config, Dialling, Identity, IdentityStore, Intervals, LinkState,
    ShardStore, Telemetry, Update, run,
};
use sluice_plan::Hash;
use sluice_proto::v1;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::timeout;

use crate::operator::{Operator, WITHIN};

pub struct Agent {
    pub held: watch::Sender<AppliedVersion>,
    pub verdicts: watch::Sender<v1::Verdicts>,
    pub telemetry: watch::Sender<Telemetry>,
    pub updates: mpsc::Receiver<Update>,
    pub link: watch::Receiver<LinkState>,
    pub heard: watch::Receiver<tokio::time::Instant>,
    pub sampling: watch::Receiver<v1::SampleRequest>,
    pub samples: mpsc::Sender<v1::SampleBatch>,
    pub vault: Arc<Memory>,
    pub shelf: Arc<Boards>,
    running: tokio::task::JoinHandle<()>,
    allowing: tokio::task::JoinHandle<()>,
    pub allowed: Arc<Mutex<Vec<Dialled>>>,
}

pub type Dialled = Vec<std::net::SocketAddr>;

#[derive(Default)]
pub struct Memory(pub Mutex<Option<Identity>>);

impl IdentityStore for Memory {
    fn load(&self) -> Option<Identity> {
        self.0.lock().expect("no panic").clone()
    }
    fn save(&self, identity: &Identity) {
        *self.0.lock().expect("no panic") = Some(identity.clone());
    }
}

/// An in-memory shard store.
#[derive(Default)]
pub struct Boards {
    pub manifests: Mutex<Vec<Bytes>>,
    pub shards: Mutex<BTreeMap<Hash, Bytes>>,
    pub filled: Notify,
    pub is_full: AtomicBool,
}

impl ShardStore for Boards {
    fn missing(&self, shards: &[Hash]) -> Result<Vec<Hash>, String> {
        let boards = self.shards.lock().expect("no panic");
        Ok(shards.iter().filter(|hash| !boards.contains_key(hash)).copied().collect())
    }
    fn manifest(&self, set: Hash) -> Result<Option<Vec<u8>>, String> {
        let manifests = self.manifests.lock().expect("no panic");
        Ok(manifests.iter().find(|bytes| Hash::of(bytes) == set).map(|bytes| bytes.to_vec()))
    }
    fn put(&self, shards: &[(Hash, Bytes)]) -> Result<(), String> {
        if self.is_full.load(Ordering::Relaxed) {
            return Err("no space".into());
        }
        self.shards.lock().expect("no panic").extend(shards.iter().cloned());
        self.filled.notify_one();
        Ok(())
    }
}

fn quick() -> Intervals {
    Intervals {
        report: Duration::from_millis(20),
        heartbeat: Duration::from_millis(50),
        backoff: (Duration::from_millis(10), Duration::from_millis(100)),
        ..Intervals::default()
    }
}

impl Agent {
    pub fn start(
        dir: &Path,
        operator: &Operator,
        applied: AppliedVersion,
        identity_store: Arc<Memory>,
    ) -> Agent {
        Agent::launch(dir, operator, applied, identity_store, quick())
    }

    pub fn with_reports_every(report: Duration, dir: &Path, operator: &Operator) -> Agent {
        Agent::launch(
            dir,
            operator,
            AppliedVersion::default(),
            Arc::default(),
            Intervals { report, ..quick() },
        )
    }

    pub fn launch(
        dir: &Path,
        operator: &Operator,
        applied: AppliedVersion,
        identity_store: Arc<Memory>,
        intervals: Intervals,
    ) -> Agent {
        Agent::dialling(operator.address.to_string(), dir, applied, identity_store, intervals)
    }

    /// Starts an agent whose operator name does not resolve. An empty label is invalid, so no DNS query is sent.
    pub fn without_dns(dir: &Path) -> Agent {
        Agent::dialling(
            "operator..invalid:9443".into(),
            dir,
            AppliedVersion::default(),
            Arc::default(),
            quick(),
        )
    }

    fn dialling(
        operator: String,
        dir: &Path,
        applied: AppliedVersion,
        identity_store: Arc<Memory>,
        intervals: Intervals,
    ) -> Agent {
        let shard_store = Arc::<Boards>::default();
        let config = Config {
            node: "edge-1".into(),
            operator,
            known: Vec::new(),
            published: Some(dir.join("addresses")),
            ca: dir.join("ca.crt"),
            token: dir.join("token"),
            labels: [("role".to_string(), "edge".to_string())].into(),
            version: "0.1.0".into(),
            boot_id: "boot".into(),
            capabilities: v1::Capabilities { kernel: "6.18".into(), ..Default::default() },
            intervals,
        };
        let (applied, held_port) = watch::channel(applied);
        let (verdicts, verdicts_port) = watch::channel(v1::Verdicts::default());
        let (telemetry, telemetry_port) = watch::channel(Telemetry::default());
        let (updates_port, updates) = mpsc::channel(1);
        let (dialling, dialled) = mpsc::channel(1);
        let (sampling_port, sampling) = watch::channel(v1::SampleRequest::default());
        let (samples, samples_port) = mpsc::channel(1);
        let (link_port, link) = watch::channel(LinkState::default());
        let (heard_port, heard) = watch::channel(tokio::time::Instant::now());
        let channels = ClientChannels {
            flows: mpsc::channel(1).1,
            capture: watch::Sender::default(),
            captured: mpsc::channel(1).1,
            check_steps: mpsc::channel(1).0,
            observations: mpsc::channel(1).1,
            applied: held_port,
            verdicts: verdicts_port,
            telemetry: telemetry_port,
            updates: updates_port,
            shards: shard_store.clone(),
            dialling,
            link: link_port,
            received: Arc::default(),
            sent: Arc::default(),
            network: Arc::default(),
            sampling: sampling_port,
            granted_turn: watch::Sender::new(0),
            trusted_networks: watch::Sender::default(),
            last_heartbeat: heard_port,
            samples: samples_port,
        };
        let allowed = Arc::<Mutex<Vec<Dialled>>>::default();
        let allowing = tokio::spawn(allow(dialled, allowed.clone()));
        let client = run(config, identity_store.clone(), channels);
        let running = tokio::spawn(async move { _ = client.await });
        Agent {
            held: applied,
            verdicts,
            telemetry,
            updates,
            link,
            heard,
            sampling,
            samples,
            vault: identity_store,
            shelf: shard_store,
            running,
            allowing,
            allowed,
        }
    }

    pub async fn update(&mut self) -> Update {
        timeout(WITHIN, self.updates.recv()).await.expect("an update in time").expect("the client runs")
    }
}

async fn allow(mut dialled: mpsc::Receiver<Dialling>, allowed: Arc<Mutex<Vec<Dialled>>>) {
    while let Some(Dialling { endpoints, allowed: answer }) = dialled.recv().await {
        allowed.lock().expect("no panic").push(endpoints);
        _ = answer.send(());
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.running.abort();
        self.allowing.abort();
    }
}
