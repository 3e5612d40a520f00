//! A test operator that runs the real distribution server on a state set by the test.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use sluice_address_set::AddressSet;
use sluice_distribute::{
    AgentEvent, AgentEventKind, Distributor, Drops, Limits, SingleReplica, TokenCheck, TokenRefused,
};
use sluice_pki::{CertificateAuthority, Credentials, NodeName, Tokens, server_tls};
use sluice_plan::{Epoch, Hash, NodePlan, Schema};
use sluice_proto::v1::ResourceVerdict;
use sluice_proto::{OPERATOR_NAME, PLAN};
use sluice_raft::{
    Blob, Bytes, ClassKey, Plan, SIGNER, Schemas, SetManifest, State, Step, Successors, shard_key,
};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use crate::network::TIMEOUT;

pub const NODE: &str = "edge-1";
pub const ADDRESS: &str = "10.93.0.1:9443";

pub struct Operator {
    authority: Arc<CertificateAuthority>,
    signer: Bytes,
    state: watch::Sender<Arc<State>>,
    events: mpsc::Receiver<AgentEvent>,
    drain: CancellationToken,
    server: JoinHandle<()>,
}

/// Accepts a valid token any number of times. The real operator enforces single use outside the distribution server.
struct ReusableTokens(Tokens);

#[tonic::async_trait]
impl TokenCheck for ReusableTokens {
    async fn node_of(&self, token: &str, _: &[u8]) -> Result<NodeName, TokenRefused> {
        let claims = self.0.check(token, SystemTime::now());
        claims.map(|claims| claims.node).map_err(|error| TokenRefused::Denied(error.to_string()))
    }
}

impl Operator {
    /// Writes `ca.crt` and `token` into `dir`.
    pub async fn start(dir: &Path) -> Operator {
        let (authority, _) = CertificateAuthority::generate(SystemTime::now()).expect("generate the CA");
        let tokens = Tokens::new(&[7; 32]);
        let node = NodeName::parse(NODE).expect("the node name is valid");
        std::fs::write(dir.join("ca.crt"), authority.pem()).expect("write the file");
        std::fs::write(dir.join("token"), tokens.token(&node, SystemTime::now() + Tokens::VALIDITY))
            .expect("write the file");
        let authority = Arc::new(authority);
        let signer =
            authority.issue_signer("store", SystemTime::now()).expect("issue a signing key").encode().into();
        Stopped { authority, signer }.start().await
    }
}

/// The CA and signing key of a stopped operator, from which it can restart.
pub struct Stopped {
    authority: Arc<CertificateAuthority>,
    signer: Bytes,
}

impl Stopped {
    pub async fn start(self) -> Operator {
        let Stopped { authority, signer } = self;
        let tokens = Tokens::new(&[7; 32]);
        let names = [OPERATOR_NAME.to_owned()];
        let credentials = Credentials::new(authority.clone(), &names, Credentials::VALIDITY, SystemTime::now);
        let tls = server_tls(credentials.expect("issue the server certificate"))
            .expect("build the TLS configuration");
        let (state, states) = watch::channel(Arc::new(State::default()));
        let (sender, events) = mpsc::channel(64);
        let distributor = Distributor {
            state: states,
            cluster_id: "store".into(),
            replica: Arc::new(SingleReplica),
            authority: authority.clone(),
            tokens: Arc::new(ReusableTokens(tokens)),
            events: sender,
            again: watch::channel(0).1,
            drops: Drops::default(),
            flows: Default::default(),
            captures: Default::default(),
            check_steps: Default::default(),
            limits: Limits::default(),
            clock: SystemTime::now,
        };
        let listener = TcpListener::bind(ADDRESS).await.expect("bind the hub's address");
        let drain = CancellationToken::new();
        let serving = distributor.serve(listener, tls, Routes::default(), drain.clone());
        let server = tokio::spawn(async move { serving.await.expect("the server runs") });
        Operator { authority, signer, state, events, drain, server }
    }
}

impl Operator {
    /// Signs later plans with a new key. Returns the hash of the key's certificate.
    pub fn rotate_signer(&mut self) -> Hash {
        let signer = self.authority.issue_signer("store", SystemTime::now()).expect("issue a signing key");
        self.signer = signer.encode().into();
        signer.id()
    }

    /// Assigns a plan to the node. Returns the plan's hash.
    pub fn plan(&self, index: u64, plan: &NodePlan) -> Hash {
        self.publish(index, Bytes::from(plan.encode()), plan.schema)
    }

    /// Assigns a plan with successors. Each entry of `next` has an expiry time and the plan that applies from then on.
    pub fn plan_with_successors(&self, index: u64, plan: &NodePlan, next: &[(i64, NodePlan)]) {
        let encode_plan = |plan: &NodePlan| Plan::new(Bytes::from(plan.encode()));
        let key = |at: &i64| ClassKey(format!("edge-until-{at}"));
        let mut successors = Successors::default();
        successors.set(plan.hash(), next.iter().map(|(at, _)| (*at, key(at))).collect());
        let mut state = self.state(index, encode_plan(plan), plan.schema);
        let classes = next.iter().map(|(at, plan)| (key(at), encode_plan(plan)));
        Arc::make_mut(&mut state.classes).extend(classes);
        let (key, bytes) = successors.entry();
        state.blobs.insert_mut(key, bytes);
        self.state.send_replace(Arc::new(state));
    }

    /// Assigns raw bytes as the plan, which need not be valid.
    pub fn raw_plan(&self, index: u64, bytes: Bytes) -> Hash {
        self.publish(index, bytes, Schema::NEWEST)
    }

    fn publish(&self, index: u64, bytes: Bytes, schema: Schema) -> Hash {
        let plan = Plan::new(bytes);
        let hash = plan.hash;
        self.state.send_replace(Arc::new(self.state(index, plan, schema)));
        hash
    }

    /// Assigns a plan and the contents of its set `name`. Returns the hash of the set's manifest.
    pub fn plan_with_set(&self, index: u64, plan: &NodePlan, name: &str, contents: &AddressSet) -> Hash {
        let (schema, sets) = (plan.schema, plan.sets.clone());
        let plan = Plan { sets, ..Plan::new(Bytes::from(plan.encode())) };
        let (manifest, shards) = contents.shards();
        let hash = manifest.hash();
        let set = SetManifest { hash, bytes: manifest.encode().into() };
        let mut state = self.state(index, plan, schema);
        state.sets = Arc::new([(name.to_owned(), set)].into());
        let shards = shards.into_iter().map(|shard| (shard_key(shard.hash), shard.bytes));
        shards.for_each(|(key, bytes)| state.blobs.insert_mut(key, bytes));
        self.state.send_replace(Arc::new(state));
        hash
    }

    /// Waits for the next agent event for which `pick` returns a value.
    pub async fn wait_for<T>(&mut self, mut pick: impl FnMut(AgentEventKind) -> Option<T>) -> T {
        let wait = timeout(TIMEOUT, async {
            loop {
                let event = self.events.recv().await.expect("the server is running");
                if let Some(picked) = pick(event.kind) {
                    return picked;
                }
            }
        });
        wait.await.expect("the agent sends the expected event before the timeout")
    }

    /// Waits for the next verdict on the plan in the epoch with this index.
    pub async fn verdict(&mut self, index: u64) -> ResourceVerdict {
        // The report lists the active plan before a rejected one.
        let verdicts = self.verdicts(index).await;
        verdicts
            .into_iter()
            .rfind(|resource| resource.key == PLAN)
            .expect("the report has a verdict on the plan")
    }

    /// Like [`Operator::verdict`], but returns the verdicts on all resources. The sets follow the plan.
    pub async fn verdicts(&mut self, index: u64) -> Vec<ResourceVerdict> {
        self.wait_for(|kind| match kind {
            AgentEventKind::Verdicts(verdicts)
                if verdicts.epoch.is_some_and(|epoch| epoch.index == index) =>
            {
                Some(verdicts.resources).filter(|resources| !resources.is_empty())
            }
            _ => None,
        })
        .await
    }

    pub async fn stop(mut self) -> Stopped {
        self.drain.cancel();
        self.events.close();
        while self.events.recv().await.is_some() {}
        self.server.await.expect("the server shuts down");
        Stopped { authority: self.authority, signer: self.signer }
    }

    fn state(&self, index: u64, plan: Plan, schema: Schema) -> State {
        let mut schemas = Schemas::default();
        schemas.set(plan.hash, schema.number());
        let blobs = [(SIGNER.to_owned(), self.signer.clone()), schemas.entry()];
        State {
            epoch: Epoch { incarnation: 1, term: 1, index },
            classes: Arc::new([("edge".into(), plan)].into()),
            node_class: Arc::new([(NODE.to_owned(), "edge".into())].into()),
            blobs: blobs.into_iter().collect(),
            // Skip a step between states, so that the server sends every epoch to the agent.
            step: (0..2 * index).fold(Step::default(), |step, _| step.next()),
            ..State::default()
        }
    }
}
