//! A fake agent that records when each update arrives and shares decoded plans with the others in its process.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use bytes::Bytes;
use sluice_client::fake::{self, FakeAgent, FakeNode, MemoryIdentity};
use sluice_client::{LinkState, ShardStore, Update};
use sluice_plan::{Hash, NodePlan, PolicyRef, Schema};
use sluice_proto::v1::FlowBatch;
use tokio::sync::{mpsc, watch};

/// An agent's applied state, and the time of its last update.
#[derive(Clone, Debug)]
pub struct Seen {
    pub at: Instant,
    /// The number of updates received.
    pub updates: u64,
    pub node: FakeNode,
}

impl Seen {
    /// Returns the generation of the named policy, or 0 if the agent lacks it.
    pub fn generation(&self, name: &str) -> i64 {
        self.node.policies.iter().find(|policy| policy.name == name).map_or(0, |policy| policy.generation)
    }
}

/// State that all fake agents share. Sharing saves work in this process, and does not reduce the operator's work.
#[derive(Default)]
pub struct Common {
    plans: Mutex<HashMap<Hash, Arc<Vec<PolicyRef>>>>,
    manifests: Mutex<HashMap<Hash, Bytes>>,
    /// Shards that are on every agent's disk.
    shards: Mutex<HashSet<Hash>>,
    /// While set, every shard that an agent looks up is added to `shards`.
    stocked: std::sync::atomic::AtomicBool,
    samples_per_second: AtomicU32,
}

impl Common {
    /// Sets whether agents treat every new shard as already downloaded.
    pub fn stock(&self, stocked: bool) {
        self.stocked.store(stocked, Ordering::Relaxed);
    }

    /// Returns a node's sampling budget in the newest plan.
    pub fn samples_per_second(&self) -> u32 {
        self.samples_per_second.load(Ordering::Relaxed)
    }

    fn policies(&self, hash: Hash, schema: Schema, plan: &[u8]) -> Arc<Vec<PolicyRef>> {
        let decoded = || {
            let budget = NodePlan::decode(schema, plan).map_or(0, |plan| plan.sampling.samples_per_second);
            self.samples_per_second.store(budget, Ordering::Relaxed);
            fake::policies_of(schema, plan)
        };
        locked(&self.plans).entry(hash).or_insert_with(decoded).clone()
    }
}

struct Disk {
    common: Arc<Common>,
    own: Mutex<HashSet<Hash>>,
}

impl ShardStore for Disk {
    fn missing(&self, shards: &[Hash]) -> Result<Vec<Hash>, String> {
        let mut common = locked(&self.common.shards);
        if self.common.stocked.load(Ordering::Relaxed) {
            common.extend(shards);
        }
        let own = locked(&self.own);
        let is_here = |hash: &&Hash| common.contains(hash) || own.contains(hash);
        Ok(shards.iter().filter(|hash| !is_here(hash)).copied().collect())
    }
    fn manifest(&self, set: Hash) -> Result<Option<Vec<u8>>, String> {
        Ok(locked(&self.common.manifests).get(&set).map(|bytes| bytes.to_vec()))
    }
    fn put(&self, shards: &[(Hash, Bytes)]) -> Result<(), String> {
        locked(&self.own).extend(shards.iter().map(|(hash, _)| *hash));
        Ok(())
    }
}

/// An agent's identity and connection settings.
pub struct Node {
    pub name: String,
    pub role: usize,
    pub ca: PathBuf,
    pub token: PathBuf,
    pub operator: String,
    pub identity: Arc<MemoryIdentity>,
}

pub struct Agent {
    pub seen: watch::Receiver<Seen>,
    /// Bytes of the messages from and to the operator.
    pub received: Arc<AtomicU64>,
    pub sent: Arc<AtomicU64>,
    agent: FakeAgent,
}

impl Agent {
    /// `stored` is the state on the node's disk.
    pub fn start(node: Node, common: Arc<Common>, stored: FakeNode) -> Agent {
        let mut config = fake::config(node.name, node.operator, node.ca, node.token);
        config.labels = [("role".to_owned(), node.role.to_string())].into();
        let shards = Arc::new(Disk { common: common.clone(), own: Mutex::default() });
        let (see, seen) = watch::channel(Seen { at: Instant::now(), updates: 0, node: stored.clone() });
        let on_update = move |node: &mut FakeNode, update: &Update| {
            for (_, hash, manifest) in
                update.set.iter().filter(|(key, ..)| key.starts_with(sluice_proto::SET))
            {
                locked(&common.manifests).entry(*hash).or_insert_with(|| manifest.clone());
            }
            node.apply(
                update,
                fake::plan_of(update).map(|(hash, bytes)| common.policies(hash, update.schema, bytes)),
            );
            see.send_modify(|seen| {
                *seen = Seen { at: Instant::now(), updates: seen.updates + 1, node: node.clone() }
            });
            node.verdicts(update.nonce)
        };
        let agent = FakeAgent::start(config, node.identity, shards, stored, on_update);
        Agent { seen, received: agent.received.clone(), sent: agent.sent.clone(), agent }
    }

    pub fn flows(&self) -> &mpsc::Sender<FlowBatch> {
        &self.agent.flows
    }

    /// Waits for the handshake.
    pub async fn connected(&mut self) {
        // The client lives as long as the agent does.
        _ = self.agent.link.wait_for(|link| matches!(link, LinkState::Connected(_))).await;
    }

    /// Returns the state that the agent would restore after a restart.
    pub fn kept(&self) -> FakeNode {
        self.seen.borrow().node.clone()
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No code that can panic runs under these locks.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
