//! The agent's private key and client certificate, and the trait that persists them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use x509_parser::pem::parse_x509_pem;

use crate::ClientError;

/// A client certificate and its private key, both in PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct Identity {
    /// The certificate chain, leaf first.
    pub certificate: String,
    pub private_key: String,
}

impl std::fmt::Debug for Identity {
    /// Omits the private key, because this output reaches logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identity").field("validity", &self.validity()).finish_non_exhaustive()
    }
}

/// Persists the identity, so that a restarted agent can connect while its token cannot be checked.
pub trait IdentityStore: Send + Sync + 'static {
    fn load(&self) -> Option<Identity>;
    fn save(&self, identity: &Identity);
}

/// Start and end of the certificate's validity.
pub(crate) type Validity = (SystemTime, SystemTime);

impl Identity {
    /// # Errors
    ///
    /// The text contains no certificate.
    pub(crate) fn validity(&self) -> Result<Validity, ClientError> {
        let certificate_error = |error: &dyn std::fmt::Display| ClientError::Certificate(error.to_string());
        let (_, pem) =
            parse_x509_pem(self.certificate.as_bytes()).map_err(|error| certificate_error(&error))?;
        let certificate = pem.parse_x509().map_err(|error| certificate_error(&error))?;
        let system_time = |seconds: i64| UNIX_EPOCH + Duration::from_secs(seconds.try_into().unwrap_or(0));
        let validity = certificate.validity();
        Ok((system_time(validity.not_before.timestamp()), system_time(validity.not_after.timestamp())))
    }

    /// End of the certificate's validity; `None` if it does not parse.
    pub fn not_after(&self) -> Option<SystemTime> {
        self.validity().ok().map(|(_, end)| end)
    }

    /// Whether the certificate names this node.
    pub(crate) fn is_of(&self, node: &str) -> bool {
        let Ok((_, pem)) = parse_x509_pem(self.certificate.as_bytes()) else { return false };
        let Ok(certificate) = pem.parse_x509() else { return false };
        let mut names = certificate.subject().iter_common_name();
        names.any(|name| name.as_str().is_ok_and(|name| name == node))
    }

    pub(crate) fn is_valid(&self, now: SystemTime) -> bool {
        self.validity().is_ok_and(|(_, end)| now < end)
    }

    pub(crate) fn lifetime(&self) -> Option<Duration> {
        let (start, end) = self.validity().ok()?;
        end.duration_since(start).ok()
    }

    /// Returns the midpoint of the validity period, when renewal is due.
    pub(crate) fn half_life(&self) -> Option<SystemTime> {
        let (start, end) = self.validity().ok()?;
        Some(start + end.duration_since(start).ok()? / 2)
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    fn identity() -> Identity {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new(["node-1".into()]).expect("params");
        (params.not_before, params.not_after) = (date_time_ymd(2030, 1, 1), date_time_ymd(2030, 1, 3));
        let certificate = params.self_signed(&key).expect("a certificate").pem();
        Identity { certificate, private_key: key.serialize_pem() }
    }

    #[test]
    fn half_life_is_in_the_middle() {
        let identity = identity();
        let (start, end) = identity.validity().expect("a certificate");
        let day = Duration::from_secs(86_400);
        assert_eq!(identity.half_life(), Some(start + day));
        assert!(identity.is_valid(end - Duration::from_secs(1)) && !identity.is_valid(end));
    }

    #[test]
    fn debug_output_omits_the_private_key() {
        let identity = identity();
        assert!(!format!("{identity:?}").contains("PRIVATE"));
    }
}
