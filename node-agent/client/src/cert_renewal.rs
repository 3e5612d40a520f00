//! Obtains the agent's client certificate and renews it at half of its lifetime.
//!
//! Renewal runs concurrently with the stream to the operator.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::time::sleep;

use crate::dial::connect_any;
use crate::enroll::{Request, enroll, token};
use crate::{ClientError, Config, Identity, IdentityStore};

/// The retry delay after a failed renewal.
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// The minimum interval between renewals, however short the certificate's lifetime is.
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct CertManager {
    store: Arc<dyn IdentityStore>,
    identity: Option<Identity>,
    /// An operator rejected the certificate. The fault may lie with that replica's clock or CA.
    rejected: bool,
    /// The time of the next attempt after a failed renewal.
    renew_at: Option<SystemTime>,
    /// The pending certificate request. Retries reuse it, because a token is valid for only one request.
    request: Option<Request>,
}

impl CertManager {
    pub fn new(store: Arc<dyn IdentityStore>, node: &str) -> CertManager {
        // Ignore a certificate for another name, which remains after a node is renamed or its disk is cloned.
        let identity = store.load().filter(|identity| identity.is_of(node));
        CertManager { store, identity, rejected: false, renew_at: None, request: None }
    }

    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// Records that an operator rejected the certificate. The agent then enrolls with the token. If an operator refuses that,
    /// the certificate is tried again, possibly with another replica.
    pub fn mark_rejected(&mut self) {
        self.rejected = true;
    }

    /// Obtains a certificate if there is no valid one, and renews it after half of its lifetime.
    pub async fn ensure_certificate(
        &mut self,
        config: &Config,
        endpoints: &[SocketAddr],
    ) -> Result<(), ClientError> {
        let now = SystemTime::now();
        let is_valid = self.identity.as_ref().is_some_and(|identity| identity.is_valid(now));
        let was_rejected = std::mem::take(&mut self.rejected);
        let is_usable = is_valid && !was_rejected;
        if is_usable && now < self.renewal_time() {
            return Ok(());
        }

        let issued = if is_usable {
            // A renewal needs neither a token nor the API server.
            match enroll_without_token(endpoints, config, self.identity.as_ref()).await {
                Err(error) if error.is_unauthenticated() => self.join(endpoints, config).await,
                other => other,
            }
        } else {
            self.join(endpoints, config).await
        };

        match issued {
            Ok(identity) => {
                tracing::info!("received a client certificate from the operator");
                self.store.save(&identity);
                self.identity = Some(identity);
                self.renew_at = None;
                self.request = None;
            }
            Err(error) if is_usable => {
                tracing::warn!(%error, "cannot renew the certificate; retrying");
                self.renew_at = Some(now + RETRY_DELAY);
            }
            Err(error) => {
                // No operator has answered, so the next address must get the token too.
                self.rejected = was_rejected && matches!(error, ClientError::Connect { .. });
                return Err(error);
            }
        }
        Ok(())
    }

    /// Renews the certificate while a stream is open. The next stream uses the new certificate.
    pub async fn renew_in_background(&mut self, config: &Config, endpoints: &[SocketAddr]) -> ! {
        loop {
            let left = self.renewal_time().duration_since(SystemTime::now()).unwrap_or_default();
            let lifetime = self.identity.as_ref().and_then(Identity::lifetime).unwrap_or_default();
            // Check at least once a minute, because the clock can be set and the machine can be suspended.
            sleep(left.clamp(min_renewal_interval(lifetime), RETRY_DELAY)).await;
            if let Err(error) = self.ensure_certificate(config, endpoints).await {
                tracing::warn!(%error, "the certificate has expired and is not renewed yet");
                self.renew_at = Some(SystemTime::now() + RETRY_DELAY);
            }
        }
    }

    async fn join(&mut self, endpoints: &[SocketAddr], config: &Config) -> Result<Identity, ClientError> {
        let token = match token(config).await {
            Ok(token) => token,
            Err(error) => {
                // The operator refuses this request, and then shows in the node's status that it needs a token.
                _ = enroll_without_token(endpoints, config, None).await;
                return Err(error);
            }
        };
        let request = match self.request.take() {
            Some(request) => request,
            None => Request::new(&config.node)?,
        };
        let request = self.request.insert(request);
        let (_, channel) = connect_any(endpoints, config, None).await?;
        enroll(channel, config, request, token).await
    }

    fn renewal_time(&self) -> SystemTime {
        let half_life =
            self.identity.as_ref().and_then(Identity::half_life).unwrap_or(SystemTime::UNIX_EPOCH);
        self.renew_at.map_or(half_life, |retry_at| retry_at.max(half_life))
    }
}

/// Returns the minimum interval between renewals. If the node's clock is ahead, even a new certificate is due at once.
fn min_renewal_interval(lifetime: Duration) -> Duration {
    (lifetime / 8).clamp(MIN_RENEWAL_INTERVAL, RETRY_DELAY)
}

/// Requests a certificate with `identity` as the only credential.
async fn enroll_without_token(
    endpoints: &[SocketAddr],
    config: &Config,
    identity: Option<&Identity>,
) -> Result<Identity, ClientError> {
    let request = Request::new(&config.node)?;
    let (_, channel) = connect_any(endpoints, config, identity).await?;
    let no_token = String::new();
    enroll(channel, config, &request, no_token).await
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;

    /// A store with a fixed identity.
    struct Kept(Identity);

    impl IdentityStore for Kept {
        fn load(&self) -> Option<Identity> {
            Some(self.0.clone())
        }
        fn save(&self, _: &Identity) {}
    }

    #[test]
    fn renewals_have_a_minimum_interval() {
        for (lifetime, wait) in [(0, 1), (5, 1), (80, 10), (86_400, 60)] {
            assert_eq!(
                min_renewal_interval(Duration::from_secs(lifetime)),
                Duration::from_secs(wait),
                "{lifetime} s"
            );
        }
    }

    #[tokio::test]
    async fn a_rejected_certificate_is_not_used_again_after_a_dead_address() {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "edge-1");
        let certificate = params.self_signed(&key).expect("a certificate").pem();
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, &certificate).expect("the file is written");
        let config =
            crate::fake::config("edge-1".into(), String::new(), file.path().into(), file.path().into());
        let closed =
            std::net::TcpListener::bind("127.0.0.1:0").and_then(|port| port.local_addr()).expect("a port");
        let kept = Arc::new(Kept(Identity { certificate, private_key: key.serialize_pem() }));
        let mut manager = CertManager::new(kept, "edge-1");

        manager.mark_rejected();
        for attempt in 1..=2 {
            let result = manager.ensure_certificate(&config, &[closed]).await;
            assert_matches!(result, Err(ClientError::Connect { .. }), "attempt {attempt}: {result:?}");
        }
    }

    #[test]
    fn certificate_for_another_node_is_ignored() {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "edge-1");
        let certificate = params.self_signed(&key).expect("a certificate").pem();
        let kept = Arc::new(Kept(Identity { certificate, private_key: key.serialize_pem() }));
        assert!(CertManager::new(kept.clone(), "edge-1").identity().is_some());
        assert!(CertManager::new(kept, "edge-2").identity().is_none());
    }
}
