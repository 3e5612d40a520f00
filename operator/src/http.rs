//! Serves `/healthz`, `/readyz` and `/metrics` over plain HTTP.

pub mod metrics;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use ipnet::IpNet;
use sluice_checkpoint::Lease;
use sluice_index::Desired;
use sluice_raft::{Raft, TrustedNetworks};
use sluice_telemetry::{MetricsFormat, Watchdog, check_metrics_access};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::fleet_status::FleetStatus;

/// The state behind the readiness and liveness probes.
#[derive(Clone)]
pub struct Readiness {
    desired: watch::Receiver<Arc<Desired>>,
    raft: Arc<OnceLock<Raft>>,
    /// Set once this replica has caught up with the leader, so that the cluster can tolerate the loss of another replica.
    caught_up: Arc<AtomicBool>,
    /// The reconciler's watchdog, which is active only on the leader.
    watchdog: Watchdog,
    /// The Lease of a pod that can run beside its predecessor.
    lease: Option<Lease>,
}

impl Readiness {
    pub fn new(
        desired: watch::Receiver<Arc<Desired>>,
        watchdog: Watchdog,
        lease: Option<Lease>,
    ) -> Readiness {
        Readiness { desired, raft: Arc::default(), caught_up: Arc::default(), watchdog, lease }
    }

    /// Records that the store is open and that the replica starts serving.
    pub fn opened(&self, raft: Raft) {
        let raft = self.raft.get_or_init(|| raft).clone();
        let caught_up = self.caught_up.clone();
        tokio::spawn(async move {
            raft.caught_up().await;
            caught_up.store(true, Ordering::Relaxed);
        });
    }

    /// Returns the reason why the replica is not ready, if there is one.
    fn check(&self) -> Result<(), &'static str> {
        if !self.desired.borrow().synced {
            return Err("the source has not been read yet");
        }
        let Some(raft) = self.raft.get() else {
            // Kubernetes stops the holder only after this pod is ready.
            if self.lease.as_ref().is_some_and(Lease::has_waited) {
                return Ok(());
            }
            return Err("the store is waiting for the other replicas or for the Lease");
        };
        if !raft.votes() || !self.caught_up.load(Ordering::Relaxed) {
            return Err("this replica is not a voter, or has not caught up with the leader");
        }
        if !raft.has_leader() {
            return Err("there is no leader: a majority of replicas is unreachable");
        }
        Ok(())
    }
}

#[derive(Clone)]
struct Shared {
    metrics_sources: Arc<[IpNet]>,
    fleet_status: watch::Receiver<Arc<FleetStatus>>,
    readiness: Readiness,
}

/// Serves until it is dropped. `/healthz` succeeds unless the reconciler is stalled. `/readyz` succeeds once the source was
/// read, agents are served and there is a leader. It also succeeds while a pod without a volume waits for its predecessor.
pub async fn serve(
    listener: TcpListener,
    metrics_sources: Vec<IpNet>,
    fleet_status: watch::Receiver<Arc<FleetStatus>>,
    readiness: Readiness,
) -> std::io::Result<()> {
    let router = Router::new()
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics_text))
        .with_state(Shared { metrics_sources: metrics_sources.into(), fleet_status, readiness });
    axum::serve(listener, router.into_make_service_with_connect_info::<SocketAddr>()).await
}

async fn healthz(State(shared): State<Shared>) -> impl IntoResponse {
    match shared.readiness.watchdog.missed() {
        None => (StatusCode::OK, "ok\n".to_owned()),
        Some(silent) => {
            let message = format!("the reconciler has been stalled for {} s\n", silent.as_secs());
            (StatusCode::SERVICE_UNAVAILABLE, message)
        }
    }
}

async fn readyz(State(shared): State<Shared>) -> impl IntoResponse {
    match shared.readiness.check() {
        Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
        Err(missing) => (StatusCode::SERVICE_UNAVAILABLE, format!("{missing}\n")),
    }
}

async fn metrics_text(
    State(shared): State<Shared>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
) -> Result<impl IntoResponse, (StatusCode, String)> {
    let raft = shared.readiness.raft.get();
    let trusted = raft.and_then(|raft| raft.state().borrow().blob::<TrustedNetworks>()).unwrap_or_default();
    check_metrics_access(client.ip(), &shared.metrics_sources, &trusted.prefixes)?;

    let fleet_status = shared.fleet_status.borrow().clone();
    let format = MetricsFormat::negotiate(&headers);
    let text = metrics::text(fleet_status, raft.map(Raft::report), format);
    Ok(([(header::CONTENT_TYPE, format.content_type())], text))
}
