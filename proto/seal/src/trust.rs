//! Verifies plan signatures against the fleet's CAs.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ring::signature::{ED25519, UnparsedPublicKey};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::oid_registry::OID_SIG_ED25519;
use x509_parser::pem::Pem;
use x509_parser::prelude::FromDer;

use crate::{PlanSignature, SignedPayload};

/// The organization in a plan signing certificate. Its common name is the store's cluster id.
pub const ROLE: &str = "sluice:signer";

/// The fleet's CA certificates, from `--ca`.
#[derive(Clone)]
pub struct TrustAnchors {
    /// Encoded as DER.
    authorities: Vec<Vec<u8>>,
    /// Caches the last verified certificate. All updates of a stream use the same one, and checking its
    /// issuer costs more than the rest of the verification.
    last: Arc<Mutex<Option<Issued>>>,
}

/// A certificate that one of the fleet's CAs issued.
struct Issued {
    certificate: Vec<u8>,
    facts: Facts,
}

#[derive(Debug, thiserror::Error)]
#[error("not a list of PEM certificates: {0}")]
pub struct Unreadable(String);

/// The reason why a signature was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignatureError {
    #[error("it is not signed")]
    Unsigned,
    #[error(
        "its signer has {0}: copy ca.crt from this operator, or check which server answers at its address"
    )]
    Foreign(&'static str),
    #[error(
        "its signer's certificate is expired or not valid yet: compare this node's clock with the operator's"
    )]
    Expired,
    #[error("its signature is for another node, epoch or plan: it was altered, or meant for another node")]
    Altered,
}

impl TrustAnchors {
    pub fn from_pem(text: &str) -> Result<TrustAnchors, Unreadable> {
        let mut authorities = Vec::new();
        for pem in Pem::iter_from_buffer(text.as_bytes()) {
            let contents = pem.map_err(|error| Unreadable(error.to_string()))?.contents;
            X509Certificate::from_der(&contents).map_err(|error| Unreadable(error.to_string()))?;
            authorities.push(contents);
        }
        if authorities.is_empty() {
            Err(Unreadable("there is none".into()))
        } else {
            Ok(TrustAnchors { authorities, last: Arc::default() })
        }
    }

    /// Verifies that the operator signed the statement with a certificate that is valid at `now`.
    pub fn verify(
        &self,
        statement: &SignedPayload<'_>,
        seal: &PlanSignature,
        now: SystemTime,
    ) -> Result<(), SignatureError> {
        let facts = self.verify_ignoring_validity(statement, seal)?;
        if facts.begin <= now && now < facts.end { Ok(()) } else { Err(SignatureError::Expired) }
    }

    /// Verifies a stored statement, ignoring the certificate's validity period, which was checked on receipt.
    /// A node must be able to start with its stored plan while the operator is unreachable.
    pub fn verify_persisted(
        &self,
        statement: &SignedPayload<'_>,
        seal: &PlanSignature,
    ) -> Result<(), SignatureError> {
        self.verify_ignoring_validity(statement, seal).map(drop)
    }

    fn verify_ignoring_validity(
        &self,
        statement: &SignedPayload<'_>,
        seal: &PlanSignature,
    ) -> Result<Facts, SignatureError> {
        if seal.signature.is_empty() {
            return Err(SignatureError::Unsigned);
        }
        let facts = self.certified(&seal.certificate, statement.cluster_id)?;
        let key = UnparsedPublicKey::new(&ED25519, &facts.key);
        key.verify(&statement.bytes(), &seal.signature).map_err(|_| SignatureError::Altered)?;
        Ok(facts)
    }

    /// Parses a certificate and checks that one of the fleet's CAs issued it.
    fn verify_issuer(&self, certificate: &[u8]) -> Result<Facts, SignatureError> {
        // No code that can panic runs under the lock.
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(Issued { facts, .. }) = last.as_ref().filter(|issued| issued.certificate == certificate) {
            return Ok(facts.clone());
        }
        let facts = Facts::read(certificate).ok_or(SignatureError::Foreign("no Ed25519 certificate"))?;
        if !self.authorities.iter().any(|authority| is_issued(certificate, authority)) {
            return Err(SignatureError::Foreign("a certificate from another CA"));
        }
        *last = Some(Issued { certificate: certificate.to_vec(), facts: facts.clone() });
        Ok(facts)
    }

    /// Checks that the certificate authorises its key to sign plans for this store.
    pub(crate) fn certified(&self, certificate: &[u8], cluster_id: &str) -> Result<Facts, SignatureError> {
        let facts = self.verify_issuer(certificate)?;
        // The keys of nodes, administrators and other stores must not sign plans.
        if facts.role != ROLE || !facts.is_for_signing {
            return Err(SignatureError::Foreign("a certificate for another purpose"));
        }
        if facts.cluster_id != cluster_id {
            return Err(SignatureError::Foreign("a certificate from another store"));
        }
        Ok(facts)
    }
}

/// Whether the authority's key has signed the certificate. Both are in DER.
fn is_issued(certificate: &[u8], authority: &[u8]) -> bool {
    let parsed = |der| X509Certificate::from_der(der).ok().map(|(_, certificate)| certificate);
    let Some(certificate) = parsed(certificate) else { return false };
    let Some(authority) = parsed(authority) else { return false };
    certificate.verify_signature(Some(authority.public_key())).is_ok()
}

/// The parsed fields of a signing certificate.
#[derive(Clone)]
pub(crate) struct Facts {
    pub key: Vec<u8>,
    cluster_id: String,
    role: String,
    is_for_signing: bool,
    pub begin: SystemTime,
    end: SystemTime,
}

impl Facts {
    /// Returns `None` unless the input is exactly one Ed25519 certificate with one common name and one
    /// organization.
    pub fn read(certificate: &[u8]) -> Option<Facts> {
        let (rest, parsed) = X509Certificate::from_der(certificate).ok()?;
        let key = parsed.public_key();
        if !rest.is_empty() || key.algorithm.algorithm != OID_SIG_ED25519 {
            return None;
        }
        let mut names = parsed.subject().iter_common_name();
        let mut roles = parsed.subject().iter_organization();
        let name = names.next()?.as_str().ok()?;
        let role = roles.next()?.as_str().ok()?;
        if names.next().is_some() || roles.next().is_some() {
            return None;
        }
        let to_time = |seconds: i64| UNIX_EPOCH + Duration::from_secs(seconds.try_into().unwrap_or(0));
        Some(Facts {
            key: key.subject_public_key.data.to_vec(),
            cluster_id: name.to_owned(),
            role: role.to_owned(),
            is_for_signing: is_for_signing(&parsed),
            begin: to_time(parsed.validity().not_before.timestamp()),
            end: to_time(parsed.validity().not_after.timestamp()),
        })
    }

    /// Returns the middle of the validity period.
    pub fn half_life(&self) -> SystemTime {
        self.begin + self.end.duration_since(self.begin).unwrap_or_default() / 2
    }
}

/// Whether the extended key usage allows code signing and excludes TLS.
fn is_for_signing(certificate: &X509Certificate<'_>) -> bool {
    certificate.extensions().iter().any(|extension| match extension.parsed_extension() {
        ParsedExtension::ExtendedKeyUsage(usage) => {
            usage.code_signing && !usage.any && !usage.client_auth && !usage.server_auth
        }
        _ => false,
    })
}
