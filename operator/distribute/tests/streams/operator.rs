//! A running distribution server whose state the test controls.

use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime};

use sluice_distribute::{
    AgentEvent, AgentEventKind, Distributor, Drops, Limits, Replica, ServeError, SingleReplica, TokenCheck,
    TokenRefused,
};
use sluice_pki::{CertificateAuthority, Credentials, KeyAndCertificate, NodeName, Tokens, server_tls};
use sluice_plan::Epoch;
use sluice_raft::{Bytes, Plan, SIGNER, State};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

pub struct Operator {
    pub address: SocketAddr,
    pub authority: Arc<CertificateAuthority>,
    pub tokens: Tokens,
    pub events: mpsc::Receiver<AgentEvent>,
    pub drain: CancellationToken,
    pub drops: Drops,
    /// Asks all agents to resend their reports.
    pub again: watch::Sender<u64>,
    pub served: JoinHandle<Result<(), ServeError>>,
}

/// A cluster ID of the real length.
pub const CLUSTER: &str = "0123456789abcdef0123456789abcdef";

impl Operator {
    pub async fn start(state: watch::Receiver<Arc<State>>, limits: Limits) -> Operator {
        let (authority, _) = CertificateAuthority::generate(SystemTime::now()).unwrap();
        Operator::start_with(Arc::new(authority), state, limits).await
    }

    pub async fn start_with(
        authority: Arc<CertificateAuthority>,
        state: watch::Receiver<Arc<State>>,
        limits: Limits,
    ) -> Operator {
        Operator::start_as(Arc::new(SingleReplica), authority, state, limits).await
    }

    pub async fn start_as(
        replica: Arc<dyn Replica>,
        authority: Arc<CertificateAuthority>,
        state: watch::Receiver<Arc<State>>,
        limits: Limits,
    ) -> Operator {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let names = ["localhost".to_owned()];
        let own = Credentials::new(authority.clone(), &names, Credentials::VALIDITY, SystemTime::now);
        let (events, received) = mpsc::channel(64);
        let (again, asked) = watch::channel(0);
        let tokens = Tokens::new(&[7; 32]);
        let drops = Drops::default();
        let distributor = Distributor {
            state,
            cluster_id: CLUSTER.into(),
            replica,
            authority: authority.clone(),
            tokens: Arc::new(AnyTimes(tokens.clone())),
            events,
            again: asked,
            drops: drops.clone(),
            flows: Default::default(),
            captures: Default::default(),
            check_steps: Default::default(),
            limits,
            clock: SystemTime::now,
        };
        let drain = CancellationToken::new();
        let tls = server_tls(own.unwrap()).unwrap();
        let served = tokio::spawn(distributor.serve(listener, tls, Routes::default(), drain.clone()));
        Operator { address, authority, tokens, events: received, drain, drops, again, served }
    }

    pub fn admin(&self) -> KeyAndCertificate {
        self.authority.issue_admin("admin", SystemTime::now()).unwrap()
    }

    pub async fn event(&mut self) -> AgentEvent {
        timeout(PATIENCE, self.events.recv()).await.expect("an event in time").expect("the port is served")
    }

    pub async fn stop(self) {
        self.drain.cancel();
        timeout(PATIENCE, self.served).await.expect("drained in time").unwrap().unwrap();
    }
}

/// The timeout for any awaited event. Passing tests never reach it.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// Returns a state in which edge-1 and edge-2 belong to one class with the plan `plan`.
pub fn state(index: u64, plan: &str) -> Arc<State> {
    let nodes = ["edge-1", "edge-2"].map(|node| (node.to_owned(), "edge".into()));
    Arc::new(State {
        epoch: Epoch { incarnation: 1, term: 1, index },
        classes: Arc::new([("edge".into(), Plan::new(Bytes::copy_from_slice(plan.as_bytes())))].into()),
        node_class: Arc::new(nodes.into()),
        blobs: [(SIGNER.to_owned(), signer())].into_iter().collect(),
        ..State::default()
    })
}

/// Returns a signing key from an unrelated CA. The scripted agents do not verify signatures.
pub fn signer() -> Bytes {
    static SIGNER: LazyLock<Bytes> = LazyLock::new(|| {
        let (authority, _) = CertificateAuthority::generate(SystemTime::now()).unwrap();
        authority.issue_signer(CLUSTER, SystemTime::now()).unwrap().encode().into()
    });
    SIGNER.clone()
}

/// Accepts a token any number of times. Single use is enforced outside this crate.
struct AnyTimes(Tokens);

#[tonic::async_trait]
impl TokenCheck for AnyTimes {
    async fn node_of(&self, token: &str, _: &[u8]) -> Result<NodeName, TokenRefused> {
        let ticket = self.0.check(token, SystemTime::now());
        ticket.map(|ticket| ticket.node).map_err(|error| TokenRefused::Denied(error.to_string()))
    }
}

pub fn is_connected(kind: &AgentEventKind) -> bool {
    matches!(kind, AgentEventKind::Connected(_))
}
