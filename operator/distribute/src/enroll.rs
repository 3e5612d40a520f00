//! Enrollment, which exchanges a token for a client certificate.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use sluice_pki::{CertificateAuthority, NodeName, Peer};
use sluice_proto::v1::enrollment_server::Enrollment;
use sluice_proto::v1::{EnrollRequest, EnrollResponse};
use sluice_raft::State;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tonic::{Code, Request, Response, Status};

use crate::refusals::Refusals;
use crate::shared::admits;

/// Maps a token to its node, by checking a join token in directory mode or with a TokenReview in Kubernetes.
#[tonic::async_trait]
pub trait TokenCheck: Send + Sync + 'static {
    /// `request` is the certificate signing request that accompanies the token.
    async fn node_of(&self, token: &str, request: &[u8]) -> Result<NodeName, TokenRefused>;
}

#[derive(Debug, thiserror::Error)]
pub enum TokenRefused {
    /// The token is invalid. The reason appears in the agent's log.
    #[error("{0}")]
    Denied(String),
    /// The token cannot be checked now. The agent retries.
    #[error("{0}")]
    Unavailable(String),
}

pub struct Enroller {
    pub authority: Arc<CertificateAuthority>,
    pub tokens: Arc<dyn TokenCheck>,
    /// The committed state, which has the revocations.
    pub state: watch::Receiver<Arc<State>>,
    pub clock: fn() -> SystemTime,
    /// Limits concurrent token checks.
    pub admission: Semaphore,
    /// How long a request waits for an `admission` permit.
    pub admission_timeout: Duration,
    /// The lifetime of issued certificates.
    pub validity: Duration,
    pub refusals: Refusals,
}

impl Enroller {
    /// Authenticates the node. A valid certificate suffices for a renewal, so a reconnecting agent does not depend on the API
    /// server.
    async fn authenticate(&self, request: &Request<EnrollRequest>) -> Result<NodeName, Status> {
        let token = &request.get_ref().token;
        if token.is_empty() {
            return match Peer::of(request) {
                Ok(Some(Peer::Node(holder))) => {
                    admits(&self.state.borrow(), &holder)?;
                    NodeName::parse(&holder.node).map_err(|error| denied(&error))
                }
                _ => Err(denied(
                    &"no credentials: send a join token, or renew with the node's client certificate",
                )),
            };
        }
        let permit =
            timeout(self.admission_timeout, self.admission.acquire()).await.ok().and_then(Result::ok);
        let _permit =
            permit.ok_or_else(|| Status::resource_exhausted("too many nodes are enrolling; retry later"))?;
        self.tokens.node_of(token, &request.get_ref().csr).await.map_err(|refused| match refused {
            TokenRefused::Denied(_) => denied(&refused),
            TokenRefused::Unavailable(_) => Status::unavailable(refused.to_string()),
        })
    }

    fn on_rejected(&self, request: &Request<EnrollRequest>, status: &Status) {
        let EnrollRequest { token, node, .. } = request.get_ref();
        // A ServiceAccount token has dots too, and must stay out of the log.
        let mut names = sluice_pki::node_claimed_by(token).into_iter().chain([node.as_str()]);
        let claimed = names.find(|name| NodeName::parse(name).is_ok()).unwrap_or("?");
        tracing::warn!(claimed, peer = ?request.remote_addr(), reason = status.message(), "enrollment rejected");
        // After any other error, the same credentials can still succeed.
        if status.code() == Code::Unauthenticated {
            self.refusals.report(node, &self.state.borrow());
        }
    }
}

#[tonic::async_trait]
impl Enrollment for Enroller {
    async fn enroll(&self, request: Request<EnrollRequest>) -> Result<Response<EnrollResponse>, Status> {
        let node =
            self.authenticate(&request).await.inspect_err(|status| self.on_rejected(&request, status))?;
        let csr = &request.get_ref().csr;
        let series = self.state.borrow().series(node.as_str());
        let signed = self.authority.sign_node(csr, &node, series, (self.clock)(), self.validity);
        let signed = signed.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let not_after = signed.not_after.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        tracing::info!(%node, peer = ?request.remote_addr(), "certificate issued");
        Ok(Response::new(EnrollResponse {
            node: node.to_string(),
            chain: signed.chain,
            not_after: i64::try_from(not_after).unwrap_or(i64::MAX),
        }))
    }
}

fn denied(reason: &dyn std::fmt::Display) -> Status {
    Status::unauthenticated(reason.to_string())
}
