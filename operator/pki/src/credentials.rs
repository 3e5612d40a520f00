//! The certificate that a replica presents to clients and to other replicas.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::crypto_provider;
use crate::{CertificateAuthority, KeyAndCertificate, PkiError};

/// Replaces the certificate and its key after half of their lifetime, or if the clock is now before their issue time.
/// Renewal happens on demand, so it needs no task. It does not affect open connections.
pub struct Credentials {
    authority: Arc<CertificateAuthority>,
    names: Vec<String>,
    lifetime: Duration,
    clock: fn() -> SystemTime,
    current: Mutex<Current>,
}

#[derive(Clone)]
struct Current {
    pair: Arc<KeyAndCertificate>,
    certified_key: Arc<CertifiedKey>,
    issued: SystemTime,
    replace_at: SystemTime,
}

impl Credentials {
    /// The certificate's lifetime. Processes often run for longer.
    pub const VALIDITY: Duration = Duration::from_hours(30 * 24);

    /// `names` are the DNS names and IP addresses that the replica is reached by.
    pub fn new(
        authority: Arc<CertificateAuthority>,
        names: &[String],
        lifetime: Duration,
        clock: fn() -> SystemTime,
    ) -> Result<Arc<Credentials>, PkiError> {
        let current = issue(&authority, names, lifetime, clock())?;
        Ok(Arc::new(Credentials {
            authority,
            names: names.to_vec(),
            lifetime,
            clock,
            current: current.into(),
        }))
    }

    pub fn authority(&self) -> &CertificateAuthority {
        &self.authority
    }

    /// Returns the same `Arc` until the certificate is renewed.
    pub fn pair(&self) -> Arc<KeyAndCertificate> {
        self.current().pair
    }

    fn current(&self) -> Current {
        // No code that can panic runs under the lock.
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let now = (self.clock)();
        // Issuing has succeeded with these names before. If it fails now, the old certificate has up to half its lifetime left.
        if !(current.issued..current.replace_at).contains(&now)
            && let Ok(next) = issue(&self.authority, &self.names, self.lifetime, now)
        {
            *current = next;
        }
        current.clone()
    }
}

impl ResolvesServerCert for Credentials {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current().certified_key)
    }
}

impl fmt::Debug for Credentials {
    /// Omits the key, because the output may be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("names", &self.names).finish_non_exhaustive()
    }
}

fn issue(
    authority: &CertificateAuthority,
    names: &[String],
    lifetime: Duration,
    now: SystemTime,
) -> Result<Current, PkiError> {
    let pair = authority.issue_operator(names, now, lifetime)?;
    let request_error = |error: &dyn fmt::Display| PkiError::Request(error.to_string());
    let chain = CertificateDer::pem_slice_iter(pair.certificate.as_bytes()).collect::<Result<_, _>>();
    let key = PrivateKeyDer::from_pem_slice(pair.key.as_bytes()).map_err(|error| request_error(&error))?;
    let certified_key =
        CertifiedKey::from_der(chain.map_err(|error| request_error(&error))?, key, &crypto_provider());
    let certified_key = Arc::new(certified_key.map_err(|error| request_error(&error))?);
    Ok(Current { pair: Arc::new(pair), certified_key, issued: now, replace_at: now + lifetime / 2 })
}
