//! A fake agent for tests and benchmarks that runs the real client without a data plane.
//!
//! It confirms every update unless the caller makes it reject one.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, PoisonError};

use sluice_plan::{Hash, NodePlan, PolicyRef, Schema};
use sluice_proto::PLAN;
use sluice_proto::v1::{self, Capabilities, VerdictStage};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::{
    AppliedVersion, ClientChannels, Config, Dialling, Identity, IdentityStore, Intervals, LinkState,
    ShardStore, Telemetry, Update,
};

/// The capabilities of a recent kernel with plenty of memory.
pub const CAPABILITIES: Capabilities = Capabilities {
    kernel: String::new(),
    tcx: true,
    entries: 10_240,
    set_prefixes: 1 << 22,
    successors: 0,
    sampling: false,
    capture: false,
    without_kubernetes: false,
    timetables: false,
    exchanges: false,
    traffic_check: false,
    without_ethernet: false,
};

pub fn config(node: String, operator: String, ca: PathBuf, token: PathBuf) -> Config {
    Config {
        node,
        operator,
        known: Vec::new(),
        published: None,
        ca,
        token,
        labels: BTreeMap::new(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        boot_id: "boot".to_owned(),
        capabilities: CAPABILITIES,
        intervals: Intervals::default(),
    }
}

/// The state that a fake node reports.
#[derive(Clone, Debug, Default)]
pub struct FakeNode {
    pub applied: AppliedVersion,
    /// The filters of its plan.
    pub policies: Arc<Vec<PolicyRef>>,
}

impl FakeNode {
    /// `policies` are those of the update's plan, if it has one.
    pub fn apply(&mut self, update: &Update, policies: Option<Arc<Vec<PolicyRef>>>) {
        let applied = &mut self.applied;
        applied.epoch = Some(update.epoch);
        applied.cluster_id.clone_from(&update.cluster_id);
        applied.signer.clone_from(&update.signature.certificate);
        applied.schema = update.schema;
        for key in &update.removed {
            applied.resources.remove(key);
        }
        applied.resources.extend(update.set.iter().map(|(key, hash, _)| (key.clone(), *hash)));
        if let Some(policies) = policies {
            self.policies = policies;
        }
    }

    /// Reports every resource and policy as programmed.
    pub fn verdicts(&self, nonce: u64) -> v1::Verdicts {
        let stage = VerdictStage::Programmed.into();
        let policy = |policy: &PolicyRef| v1::PolicyVerdict {
            uid: policy.uid.clone(),
            generation: policy.generation,
            stage,
            ..v1::PolicyVerdict::default()
        };
        let resource = |(key, hash): (&String, &Hash)| v1::ResourceVerdict {
            key: key.clone(),
            hash: hash.0.to_vec(),
            stage,
            policies: if key == PLAN { self.policies.iter().map(policy).collect() } else { Vec::new() },
            ..v1::ResourceVerdict::default()
        };
        let resources = self.applied.resources.iter().map(resource).collect();
        v1::Verdicts { nonce, epoch: self.applied.epoch.map(Into::into), resources }
    }
}

/// Returns the hash and bytes of the update's plan, if it has one.
pub fn plan_of(update: &Update) -> Option<(Hash, &[u8])> {
    update.set.iter().find(|(key, ..)| key == PLAN).map(|(_, hash, bytes)| (*hash, &**bytes))
}

/// # Panics
///
/// If the bytes are not a valid plan.
pub fn policies_of(schema: Schema, plan: &[u8]) -> Arc<Vec<PolicyRef>> {
    let plan = NodePlan::decode(schema, plan).expect("the operator sends valid plans");
    Arc::new(plan.filters.parts.into_iter().map(|part| part.policy).collect())
}

#[derive(Default)]
pub struct MemoryIdentity(Mutex<Option<Identity>>);

impl IdentityStore for MemoryIdentity {
    fn load(&self) -> Option<Identity> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn save(&self, identity: &Identity) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(identity.clone());
    }
}

/// The real client in front of a [`FakeNode`]. It stops when dropped.
pub struct FakeAgent {
    pub telemetry: watch::Sender<Telemetry>,
    pub flows: mpsc::Sender<v1::FlowBatch>,
    pub link: watch::Receiver<LinkState>,
    /// Bytes of the messages from and to the operator.
    pub received: Arc<AtomicU64>,
    pub sent: Arc<AtomicU64>,
    _tasks: JoinSet<()>,
}

impl FakeAgent {
    /// `on_update` applies or rejects each update and returns the verdicts to send.
    pub fn start(
        config: Config,
        identity: Arc<MemoryIdentity>,
        shards: Arc<dyn ShardStore>,
        mut node: FakeNode,
        mut on_update: impl FnMut(&mut FakeNode, &Update) -> v1::Verdicts + Send + 'static,
    ) -> FakeAgent {
        let applied = watch::Sender::new(node.applied.clone());
        let verdicts = watch::Sender::default();
        let telemetry = watch::Sender::default();
        let (link_sender, link) = watch::channel(LinkState::default());
        let (sample_sender, samples) = mpsc::channel(1);
        let (flow_sender, flows) = mpsc::channel(1);
        let (updates, mut update_receiver) = mpsc::channel(1);
        let (dialling, mut dial_receiver) = mpsc::channel::<Dialling>(1);
        let received = Arc::<AtomicU64>::default();
        let sent = Arc::<AtomicU64>::default();
        let channels = ClientChannels {
            applied: applied.subscribe(),
            verdicts: verdicts.subscribe(),
            telemetry: telemetry.subscribe(),
            updates,
            shards,
            dialling,
            link: link_sender,
            received: received.clone(),
            sent: sent.clone(),
            granted_turn: watch::Sender::new(0),
            trusted_networks: watch::Sender::default(),
            last_heartbeat: watch::Sender::new(tokio::time::Instant::now()),
            network: Arc::default(),
            sampling: watch::Sender::default(),
            samples,
            flows,
            capture: watch::Sender::default(),
            captured: mpsc::channel(1).1,
            check_steps: mpsc::channel(1).0,
            observations: mpsc::channel(1).1,
        };

        let mut tasks = JoinSet::new();
        tasks.spawn(async move { _ = crate::run(config, identity, channels).await });
        tasks.spawn(async move {
            let _open = sample_sender;
            loop {
                tokio::select! {
                    Some(dialling) = dial_receiver.recv() => { _ = dialling.allowed.send(()); }
                    Some(update) = update_receiver.recv() => {
                        let answer = on_update(&mut node, &update);
                        applied.send_replace(node.applied.clone());
                        verdicts.send_replace(answer);
                    }
                    else => return,
                }
            }
        });
        FakeAgent { telemetry, flows: flow_sender, link, received, sent, _tasks: tasks }
    }
}
