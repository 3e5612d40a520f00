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
use crate::service::Streams;
use crate::sessions::Sessions;
use crate::set_deltas::SetDeltaCache;
use crate::shared::Shared;
use crate::signers::Signers;
use crate::unauthenticated::{LARGEST_REQUEST, few_calls, few_connections};
use crate::{
    AgentEvent, Captures, CheckSteps, Drops, Flows, Limits, Replica, ServeError, TokenCheck, grpc_codec,
};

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
        let Limits { drain: patience, unauthenticated, .. } = self.limits;
        let routes = self.routes(others, &drain);
        let mut server = Server::builder()
            .http2_keepalive_interval(Some(KEEPALIVE.0))
            .http2_keepalive_timeout(Some(KEEPALIVE.1))
            .max_concurrent_streams(64);
        let incoming = few_connections(accept(listener, tls), unauthenticated);
        let served =
            server.add_routes(routes).serve_with_incoming_shutdown(incoming, drain.clone().cancelled_owned());
        tokio::select! {
            served = served => served.map_err(ServeError::Listener),
            () = async { drain.cancelled().await; sleep(patience).await } => Ok(()),
        }
    }

    fn routes(self, others: Routes, drain: &CancellationToken) -> Routes {
        let (authority, tokens, clock) = (self.authority.clone(), self.tokens.clone(), self.clock);
        let admission = Semaphore::new(self.limits.enrolling);
        let (turn, valid) = (self.limits.turn, self.limits.certificate);
        let enroller =
            Enroller { authority, tokens, state: self.state.clone(), clock, admission, turn, valid };
        let enrollment = EnrollmentServer::new(enroller).max_decoding_message_size(LARGEST_REQUEST);
        let others = others.add_service(enrollment).into_axum_router();
        let others = few_calls(others, self.limits.unauthenticated, self.limits.hello);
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
        let (sessions, signers, drain) = (Sessions::default(), Signers::default(), drain.clone());
        let (state, changes) = news(state);
        Streams(Arc::new(Shared {
            state,
            changes,
            signers,
            cluster_id,
            replica,
            events,
            again,
            limits,
            arrivals: Sessions::default(),
            sessions,
            drops,
            flows,
            captures,
            check_steps,
            admission,
            drain,
            clock,
        }))
    }
}

/// Derives a state channel that notifies only of changes that affect agents, so that other commits do not wake thousands of
/// streams. Also maintains the cache of address set deltas.
fn news(
    mut state: watch::Receiver<Arc<State>>,
) -> (watch::Receiver<Arc<State>>, watch::Receiver<SetDeltaCache>) {
    let (sender, plans) = watch::channel(state.borrow_and_update().clone());
    let (change, changes) = watch::channel(SetDeltaCache::default());
    tokio::spawn(async move {
        while state.changed().await.is_ok() {
            let newest = state.borrow_and_update().clone();
            if newest.epoch != sender.borrow().epoch {
                let next = change.borrow().next(&sender.borrow(), &newest);
                change.send_replace(next);
            }
            sender.send_if_modified(|shown| {
                let is_news = shown.epoch != newest.epoch
                    || shown.signer() != newest.signer()
                    || shown.blobs.get(Lineage::KEY) != newest.blobs.get(Lineage::KEY)
                    || !shown.revocations().eq(newest.revocations());
                *shown = newest;
                is_news
            });
        }
    });
    (plans, changes)
}

/// The HTTP/2 keepalive interval and timeout, which detect a hung agent. The kernel detects a lost host; see [`accept`].
/// Heartbeats are more frequent than the interval, so healthy agents are rarely pinged.
const KEEPALIVE: (Duration, Duration) = (Duration::from_secs(35), Duration::from_secs(15));
