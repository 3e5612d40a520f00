//! The TLS server on the operator's port.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::ServerConfig;
use sluice_pki::{CertificateAuthority, accept};
use sluice_proto::v1::enrollment_server::EnrollmentServer;
use sluice_raft::{Blob, Lineage, State};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::Server;

use crate::enroll::Enroller;
use crate::refusals::Refusals;
use crate::service::Streams;
use crate::sessions::Sessions;
use crate::set_deltas::SetDeltaCache;
use crate::shared::Shared;
use crate::signers::Signers;
use crate::unauthenticated::{LARGEST_REQUEST, limit_calls, limit_connections};
use crate::{
    AgentEvent, Captures, CheckSteps, Drops, Flows, Limits, Replica, ServeError, TokenCheck, grpc_codec,
};

/// The HTTP/2 keepalive detects a hung agent. The kernel detects a lost host; see [`accept`]. Heartbeats are more frequent than this
/// interval, so healthy agents are rarely pinged.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(35);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_STREAMS_PER_CONNECTION: u32 = 64;

/// The inputs and outputs of the server.
pub struct Distributor {
    pub state: watch::Receiver<Arc<State>>,
    /// The cluster id from [`sluice_raft::Identity`], which identifies the store that the epochs belong to.
    pub cluster_id: String,
    pub replica: Arc<dyn Replica>,
    pub authority: Arc<CertificateAuthority>,
    pub tokens: Arc<dyn TokenCheck>,
    /// Must be consumed for as long as the server runs, because streams block while it is full.
    pub events: mpsc::Sender<AgentEvent>,
    /// Each change makes all agents resend their state, for a new consumer of `events`.
    pub again: watch::Receiver<u64>,
    /// The hub for samples of dropped packets.
    pub drops: Drops,
    pub flows: Flows,
    pub captures: Captures,
    pub check_steps: CheckSteps,
    pub limits: Limits,
    pub clock: fn() -> SystemTime,
}

impl Distributor {
    /// Serves enrollment, distribution and `others` until `drain` is cancelled. Agents are then told to reconnect within
    /// [`Limits::spread`], and the port closes when they have left or after [`Limits::drain`].
    ///
    /// `tls` comes from [`sluice_pki::server_tls`]. The routes in `others` must authorize their own callers with
    /// [`sluice_pki::Peer::of`].
    pub async fn serve(
        self,
        listener: TcpListener,
        tls: Arc<ServerConfig>,
        others: Routes,
        drain: CancellationToken,
    ) -> Result<(), ServeError> {
        let Limits { drain: drain_timeout, unauthenticated, .. } = self.limits;
        let routes = self.routes(others, &drain);
        let mut server = Server::builder()
            .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
            .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
            .max_concurrent_streams(MAX_STREAMS_PER_CONNECTION);
        let incoming = limit_connections(accept(listener, tls), unauthenticated);
        let served =
            server.add_routes(routes).serve_with_incoming_shutdown(incoming, drain.clone().cancelled_owned());
        tokio::select! {
            served = served => served.map_err(ServeError::Listener),
            () = async { drain.cancelled().await; sleep(drain_timeout).await } => Ok(()),
        }
    }

    fn routes(self, others: Routes, drain: &CancellationToken) -> Routes {
        let enroller = Enroller {
            authority: self.authority.clone(),
            tokens: self.tokens.clone(),
            state: self.state.clone(),
            clock: self.clock,
            admission: Semaphore::new(self.limits.enrolling),
            admission_timeout: self.limits.turn,
            validity: self.limits.certificate,
            refusals: Refusals::new(self.events.clone()),
        };
        let enrollment = EnrollmentServer::new(enroller).max_decoding_message_size(LARGEST_REQUEST);
        let others = others.add_service(enrollment).into_axum_router();
        let others = limit_calls(others, self.limits.unauthenticated, self.limits.hello);
        others.merge(grpc_codec::routes(self.streams(drain))).into()
    }

    /// Returns the stream handler without a server, for callers that supply their own connections.
    pub fn streams(self, drain: &CancellationToken) -> Streams {
        let Distributor {
            state,
            cluster_id,
            replica,
            authority: _,
            tokens: _,
            events,
            again,
            drops,
            flows,
            captures,
            check_steps,
            limits,
            clock,
        } = self;
        let admission = Arc::new(Semaphore::new(limits.joining));
        let (state, changes) = watch_agent_changes(state);
        Streams(Arc::new(Shared {
            state,
            changes,
            signers: Signers::default(),
            cluster_id,
            replica,
            events,
            again,
            limits,
            arrivals: Sessions::default(),
            sessions: Sessions::default(),
            drops,
            flows,
            captures,
            check_steps,
            admission,
            drain: drain.clone(),
            clock,
        }))
    }
}

/// Derives a state channel that notifies only of changes that affect agents, so that other commits do not wake thousands of
/// streams. Also maintains the cache of address set deltas.
fn watch_agent_changes(
    mut state: watch::Receiver<Arc<State>>,
) -> (watch::Receiver<Arc<State>>, watch::Receiver<SetDeltaCache>) {
    let (sender, agent_state) = watch::channel(state.borrow_and_update().clone());
    let (delta_sender, changes) = watch::channel(SetDeltaCache::default());
    tokio::spawn(async move {
        while state.changed().await.is_ok() {
            let newest = state.borrow_and_update().clone();
            if newest.epoch != sender.borrow().epoch {
                let next = delta_sender.borrow().next(&sender.borrow(), &newest);
                delta_sender.send_replace(next);
            }
            sender.send_if_modified(|published| {
                let affects_agents = published.epoch != newest.epoch
                    || published.signer() != newest.signer()
                    || published.blobs.get(Lineage::KEY) != newest.blobs.get(Lineage::KEY)
                    || !published.revocations().eq(newest.revocations());
                *published = newest;
                affects_agents
            });
        }
    });
    (agent_state, changes)
}
