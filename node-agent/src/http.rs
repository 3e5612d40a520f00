//! Serves `/healthz`, `/readyz` and `/metrics` over plain HTTP.

mod metrics;
pub mod trusted_networks;
mod verdict_totals;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::Router;
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use ipnet::IpNet;
use sluice_client::{AppliedVersion, LinkState, Telemetry};
use sluice_plan::NodePlan;
use sluice_proto::v1::{TrustedNetworks, VerdictStage, Verdicts};
use sluice_telemetry::{MetricsFormat, Watchdog, check_metrics_access};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::http::metrics::MetricsSnapshot;
use crate::http::verdict_totals::Totals;
use crate::sampler::SamplerStats;

/// The agent state that the probes and metrics expose.
#[derive(Clone)]
pub struct HttpState {
    pub metrics_sources: Arc<[IpNet]>,
    pub trusted_networks: watch::Receiver<TrustedNetworks>,
    pub telemetry: watch::Receiver<Telemetry>,
    pub plan: watch::Receiver<Arc<NodePlan>>,
    pub applied: watch::Receiver<AppliedVersion>,
    pub verdicts: watch::Receiver<Verdicts>,
    pub link: watch::Receiver<LinkState>,
    pub received: Arc<AtomicU64>,
    pub sent: Arc<AtomicU64>,
    pub sampler: watch::Receiver<SamplerStats>,
    /// The VIPs that this node owns on a LAN.
    pub announced: watch::Receiver<BTreeSet<IpAddr>>,
    /// The VIPs that have a route for BGP.
    pub routed: watch::Receiver<BTreeSet<IpAddr>>,
    /// The engine's watchdog.
    pub watchdog: Watchdog,
}

impl HttpState {
    fn check_access(&self, client: SocketAddr) -> Result<(), (StatusCode, String)> {
        check_metrics_access(client.ip(), &self.metrics_sources, &self.trusted_networks.borrow().prefixes)
    }
}

/// Serves until `stop` is cancelled. `/healthz` succeeds unless the engine has stalled. `/readyz` succeeds while a plan
/// is active, even without an operator. A rolling update of the agents therefore does not wait for an unreachable
/// operator, but stops at agents that cannot apply their plans.
pub async fn serve(listener: TcpListener, state: HttpState, stop: CancellationToken) -> std::io::Result<()> {
    let totals = verdict_totals::follow(state.telemetry.clone());
    let router = Router::new()
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics_text).with_state((state.clone(), totals)))
        .with_state(state);
    let service = router.into_make_service_with_connect_info::<SocketAddr>();
    axum::serve(listener, service).with_graceful_shutdown(stop.cancelled_owned()).await
}

async fn healthz(State(state): State<HttpState>) -> impl IntoResponse {
    match state.watchdog.missed() {
        None => (StatusCode::OK, "ok\n".to_owned()),
        Some(stalled_for) => {
            let message = format!("the engine has been stalled for {} s\n", stalled_for.as_secs());
            (StatusCode::SERVICE_UNAVAILABLE, message)
        }
    }
}

async fn readyz(
    State(state): State<HttpState>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
) -> impl IntoResponse {
    let ready = ready(&state.applied.borrow(), &state.verdicts.borrow(), &state.link.borrow());
    match ready {
        Ok(message) => (StatusCode::OK, format!("{message}\n")),
        // The reason can name policies and the operator's address.
        Err(_) if state.check_access(client).is_err() => {
            (StatusCode::SERVICE_UNAVAILABLE, "not ready\n".to_owned())
        }
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    }
}

/// The agent is ready if a plan is active. Otherwise the error explains why there is none.
fn ready(applied: &AppliedVersion, verdicts: &Verdicts, link: &LinkState) -> Result<&'static str, String> {
    if !applied.resources.is_empty() {
        let is_connected = matches!(link, LinkState::Connected(_));
        return Ok(if is_connected { "ok" } else { "enforcing the last plan; no operator connected" });
    }
    let rejected_plan = verdicts.resources.iter().find(|plan| plan.stage() == VerdictStage::Rejected);
    Err(match (rejected_plan, link) {
        (Some(plan), _) => format!("no plan is active: {}: {}", plan.reason, plan.detail),
        (None, LinkState::Connected(_)) => "connected; waiting for the first plan".to_owned(),
        (None, LinkState::Waiting(reason)) => format!("no plan, and no connection to the operator: {reason}"),
        (None, LinkState::Connecting) => "no plan; connecting to the operator".to_owned(),
    })
}

async fn metrics_text(
    State((state, totals)): State<(HttpState, watch::Receiver<Totals>)>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
) -> Result<impl IntoResponse, (StatusCode, String)> {
    state.check_access(client)?;
    let rejected =
        state.verdicts.borrow().resources.iter().any(|plan| plan.stage() == VerdictStage::Rejected);
    let snapshot = MetricsSnapshot {
        telemetry: state.telemetry.borrow().clone(),
        plan: state.plan.borrow().clone(),
        applied: state.applied.borrow().clone(),
        link: state.link.borrow().clone(),
        received: state.received.load(Ordering::Relaxed),
        sent: state.sent.load(Ordering::Relaxed),
        rejected,
        totals: totals.borrow().clone(),
        sampler: *state.sampler.borrow(),
        announced: state.announced.borrow().clone(),
        routed: state.routed.borrow().clone(),
    };
    let format = MetricsFormat::negotiate(&headers);
    Ok(([(header::CONTENT_TYPE, format.content_type())], metrics::text(snapshot, format)))
}

#[cfg(test)]
mod tests {
    use sluice_plan::Hash;
    use sluice_proto::v1::ResourceVerdict;

    use super::*;

    #[test]
    fn readiness_requires_only_an_active_plan() {
        let connected = LinkState::Connected(([127, 0, 0, 1], 9443).into());
        let waiting = LinkState::Waiting("refused".to_owned());
        let plan = AppliedVersion {
            resources: [("plan".to_owned(), Hash::default())].into(),
            ..AppliedVersion::default()
        };
        let refused = ResourceVerdict {
            stage: VerdictStage::Rejected.into(),
            reason: "VerifierRefused".to_owned(),
            ..ResourceVerdict::default()
        };
        let refused = Verdicts { resources: vec![refused], ..Verdicts::default() };
        let (none, nothing) = (AppliedVersion::default(), Verdicts::default());
        for (held, verdicts, link, expected) in [
            (&plan, &nothing, &connected, Ok("ok")),
            // Rejecting a newer plan leaves the node ready.
            (&plan, &refused, &connected, Ok("ok")),
            (&plan, &nothing, &waiting, Ok("enforcing")),
            (&none, &nothing, &connected, Err("waiting for the first plan")),
            (&none, &refused, &connected, Err("VerifierRefused")),
            (&none, &nothing, &waiting, Err("no connection to the operator: refused")),
            (&none, &nothing, &LinkState::Connecting, Err("connecting")),
        ] {
            let said = ready(held, verdicts, link);
            assert_eq!(said.is_ok(), expected.is_ok(), "{said:?}");
            let words = said.map_or_else(|missing| missing, str::to_owned);
            assert!(words.contains(expected.unwrap_or_else(|part| part)), "{words}");
        }
    }
}
