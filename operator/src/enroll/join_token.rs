//! Issues the single-use join tokens of directory mode to administrators, and redeems them for agents.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use sluice_distribute::{Limits, TokenCheck, TokenRefused};
use sluice_pki::{JoinTokenClaims, NodeName, PkiError, Tokens};
use sluice_plan::Hash;
use sluice_proto::v1::{JoinRequest, JoinResponse};
use sluice_raft::{Command, Raft};
use tokio::time::timeout;
use tonic::Status;

use crate::enroll::token_review::ReviewedTokens;

/// The method that authenticates an agent without a certificate.
pub enum EnrollmentMode {
    /// Directory mode.
    Tokens(Tokens),
    /// A cluster.
    Reviewed(ReviewedTokens),
}

impl EnrollmentMode {
    /// Returns the token issuer (if any), the token validator, and the limits for enrolled agents.
    pub fn parts(self, raft: &Raft) -> (Option<Tokens>, Arc<dyn TokenCheck>, Limits) {
        match self {
            EnrollmentMode::Reviewed(tokens) => {
                (None, Arc::new(tokens), Limits { takeover: Some(TAKEOVER_TIMEOUT), ..Limits::default() })
            }
            EnrollmentMode::Tokens(tokens) => {
                let single_use = SingleUseTokens { tokens: tokens.clone(), raft: raft.clone() };
                (
                    Some(tokens),
                    Arc::new(single_use),
                    Limits { certificate: CERTIFICATE_LIFETIME, ..Limits::default() },
                )
            }
        }
    }
}

/// The certificate lifetime in directory mode. No API server can authenticate a node again, so a node that was offline for
/// longer needs a new token.
const CERTIFICATE_LIFETIME: Duration = Duration::from_hours(30 * 24);
/// Longer than the leader needs to plan for a node and to admit it.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than an election takes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum lifetime of a join token.
const MAX_TOKEN_LIFETIME: Duration = Duration::from_hours(24);

/// Issues a join token for the node, and returns it with its expiry time.
pub fn token(
    tokens: &Tokens,
    raft: &Raft,
    request: &JoinRequest,
    now: SystemTime,
) -> Result<JoinResponse, Status> {
    let node = NodeName::parse(&request.node).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let lifetime = match request.valid_seconds {
        // The request leaves the lifetime to the operator.
        0 => Tokens::VALIDITY,
        seconds => Duration::from_secs(seconds.into()),
    };
    if lifetime > MAX_TOKEN_LIFETIME {
        return Err(Status::invalid_argument("a join token can be valid for at most one day"));
    }
    let until = now + lifetime;
    // The clock may be behind that of the last revocation, and the token must still count as newer.
    let issued = unix_seconds(now).max(raft.state().borrow().series(node.as_str()));
    let token = tokens.token_issued_at(&node, issued, until);
    tracing::info!(%node, valid_seconds = lifetime.as_secs(), "join token created");
    Ok(JoinResponse { token, until: i64::try_from(unix_seconds(until)).unwrap_or(i64::MAX) })
}

/// Accepts each token once across all replicas, by committing its use first. The use is bound to one certificate request, so
/// an agent that got no response can retry.
struct SingleUseTokens {
    tokens: Tokens,
    raft: Raft,
}

#[tonic::async_trait]
impl TokenCheck for SingleUseTokens {
    async fn node_of(&self, token: &str, request: &[u8]) -> Result<NodeName, TokenRefused> {
        let now = SystemTime::now();
        let denied = |error: PkiError| TokenRefused::Denied(error.to_string());
        let JoinTokenClaims { node, number, issued, until } =
            self.tokens.check(token, now).map_err(denied)?;

        // A lagging replica could issue a certificate of a revoked series, which would waste the token.
        let caught_up = timeout(CATCH_UP_TIMEOUT, self.raft.caught_up()).await;
        caught_up.map_err(|_| TokenRefused::Unavailable("there is no leader".to_owned()))?;

        let series = || self.raft.state().borrow().series(node.as_str());
        let series_before = series();
        // A series is the time of its revocation.
        if issued < series_before {
            return Err(TokenRefused::Denied(format!(
                "the join token of {node} is older than the node's revocation: create a new one with `kubectl sluice join {node}`"
            )));
        }

        // After a revocation, the same request must not count as a retry, because its key was revoked.
        let request_hash = match series_before {
            // The node was never revoked. The store has this hash for the tokens that such a node has used.
            0 => Hash::of(request),
            series => Hash::of(&[request, &series.to_be_bytes()].concat()),
        };

        let command = Command::TakeToken {
            number,
            by: request_hash,
            until: unix_seconds(until),
            now: unix_seconds(now),
        };
        match self.raft.propose(command).await {
            Ok(applied) if applied.void || series() != series_before => Err(TokenRefused::Denied(format!(
                "the join token of {node} was already used: create a new one with `kubectl sluice join {node}`"
            ))),
            Ok(_) => Ok(node),
            Err(error) => Err(TokenRefused::Unavailable(error.to_string())),
        }
    }
}

fn unix_seconds(at: SystemTime) -> u64 {
    at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
