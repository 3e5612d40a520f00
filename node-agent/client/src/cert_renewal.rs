//! Obtains the agent's client certificate and renews it at half of its lifetime.
//!
//! Renewal runs concurrently with the stream to the operator.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::time::sleep;

use crate::dial::connect_any;
use crate::enroll::{Request, enroll, token};
use crate::{ClientError, Config, Identity, IdentityStore};

/// When a renewal failed, while the certificate is still good.
const RENEW_AGAIN: Duration = Duration::from_secs(60);
/// However short a certificate's life is.
const LEAST_WAIT: Duration = Duration::from_secs(1);

pub(crate) struct CertManager {
    store: Arc<dyn IdentityStore>,
    identity: Option<Identity>,
    /// An operator did not take it. It may be that one alone, by its clock or its authority.
    rejected: bool,
    /// Next try of a renewal that failed.
    renew_at: Option<SystemTime>,
    /// Sent with a token, and again with it until there is an answer: a token is good for one request.
    request: Option<Request>,
}

impl CertManager {
    pub fn new(store: Arc<dyn IdentityStore>, node: &str) -> CertManager {
        // A node may have been renamed, or its disk be a copy of another's: no operator hears it by that one's name.
        let identity = store.load().filter(|identity| identity.is_of(node));
        CertManager { store, identity, rejected: false, renew_at: None, request: None }
    }

    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// The operator does not take it: a token is tried next, and then again this one, with whoever else is there.
    pub fn mark_rejected(&mut self) {
        self.rejected = true;
    }

    /// Sees to it that there is a certificate, and to a fresh one from half-life on.
    pub async fn ensure_certificate(
        &mut self,
        config: &Config,
        endpoints: &[SocketAddr],
    ) -> Result<(), ClientError> {
        let now = SystemTime::now();
        let valid = self.identity.as_ref().is_some_and(|identity| identity.is_valid(now));
        let refused = std::mem::take(&mut self.rejected);
        if valid && !refused && now < self.renewal() {
            return Ok(());
        }
        let fresh = if valid && !refused {
            // Needs no token and nobody who could judge one.
            match renew(endpoints, config, self.identity.as_ref()).await {
                Err(error) if error.is_unauthenticated() => self.join(endpoints, config).await,
                other => other,
            }
        } else {
            self.join(endpoints, config).await
        };
        match fresh {
            Ok(identity) => {
                tracing::info!("received a client certificate from the operator");
                self.store.save(&identity);
                self.identity = Some(identity);
                (self.renew_at, self.request) = (None, None);
            }
            Err(error) if valid && !refused => {
                tracing::warn!(%error, "cannot renew the certificate; retrying");
                self.renew_at = Some(now + RENEW_AGAIN);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// As long as a stream lives, which the next one follows with the newest certificate.
    pub async fn renew_in_background(&mut self, config: &Config, endpoints: &[SocketAddr]) -> Infallible {
        loop {
            let left = self.renewal().duration_since(SystemTime::now()).unwrap_or_default();
            let life = self.identity.as_ref().and_then(Identity::life).unwrap_or_default();
            // Clocks are set, and machines sleep.
            sleep(left.clamp(least_wait(life), RENEW_AGAIN)).await;
            if let Err(error) = self.ensure_certificate(config, endpoints).await {
                tracing::warn!(%error, "the certificate has expired and is not renewed yet");
                self.renew_at = Some(SystemTime::now() + RENEW_AGAIN);
            }
        }
    }

    async fn join(&mut self, endpoints: &[SocketAddr], config: &Config) -> Result<Identity, ClientError> {
        let token = token(config).await?;
        let request = match self.request.take() {
            Some(request) => request,
            None => Request::new(config)?,
        };
        let request = self.request.insert(request);
        let (_, channel) = connect_any(endpoints, config, None).await?;
        enroll(channel, config, request, token).await
    }

    fn renewal(&self) -> SystemTime {
        let half_life =
            self.identity.as_ref().and_then(Identity::half_life).unwrap_or(SystemTime::UNIX_EPOCH);
        self.renew_at.map_or(half_life, |again| again.max(half_life))
    }
}

/// Between two requests. By a clock that is ahead every certificate is due at once, however new it is.
fn least_wait(life: Duration) -> Duration {
    (life / 8).clamp(LEAST_WAIT, RENEW_AGAIN)
}

async fn renew(
    endpoints: &[SocketAddr],
    config: &Config,
    identity: Option<&Identity>,
) -> Result<Identity, ClientError> {
    let request = Request::new(config)?;
    let (_, channel) = connect_any(endpoints, config, identity).await?;
    enroll(channel, config, &request, String::new()).await
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;

    /// What is on a disk.
    struct Kept(Identity);

    impl IdentityStore for Kept {
        fn load(&self) -> Option<Identity> {
            Some(self.0.clone())
        }
        fn save(&self, _: &Identity) {}
    }

    #[test]
    fn no_clock_has_an_agent_ask_without_a_pause() {
        for (life, wait) in [(0, 1), (5, 1), (80, 10), (86_400, 60)] {
            assert_eq!(least_wait(Duration::from_secs(life)), Duration::from_secs(wait), "{life} s");
        }
    }

    #[test]
    fn a_certificate_that_names_another_node_is_none() {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "edge-1");
        let certificate = params.self_signed(&key).expect("a certificate").pem();
        let kept = Arc::new(Kept(Identity { certificate, private_key: key.serialize_pem() }));
        assert!(CertManager::new(kept.clone(), "edge-1").identity().is_some());
        assert!(CertManager::new(kept, "edge-2").identity().is_none());
    }
}
