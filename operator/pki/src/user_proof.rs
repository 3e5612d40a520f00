//! Proof that a CLI user holds a Kubernetes client certificate.
//!
//! A certificate cannot be passed on as a token can. The CLI signs a short-lived statement with the certificate's key instead,
//! and the operator verifies it against the cluster's client CA. The key never leaves the user's machine, and the proof is
//! worthless to the API server and to any operator with another CA.

mod chain;
#[cfg(test)]
mod tests;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ring::digest::{SHA256, digest};
use rustls::SignatureScheme;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509Certificate};

use crate::crypto_provider;

/// The gRPC metadata key that carries a proof.
pub const HEADER: &str = "sluice-certificate-proof-bin";
/// Prefix of the signed bytes, which keeps the signature from being valid in any other protocol.
const DOMAIN: &[u8] = b"sluice user proof v1\0";
/// Largest accepted difference between a proof's timestamp and the operator's clock.
const MAX_SKEW: Duration = Duration::from_mins(15);
const SCHEMES: [SignatureScheme; 4] = [
    SignatureScheme::ED25519,
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::RSA_PSS_SHA256,
];

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProofError {
    #[error("cannot sign with the client certificate's key: {0}")]
    Signing(String),
    #[error("the proof of the client certificate is malformed")]
    Malformed,
    #[error("the proof is not signed with the client certificate's key")]
    BadSignature,
    #[error("the proof was made for an operator with another CA; check the ConfigMap sluice-ca")]
    OtherOperator,
    #[error("your clock and the operator's differ by more than 15 minutes; correct the clock that is wrong")]
    ClockSkew,
    #[error("the cluster's client CA does not accept the client certificate ({0})")]
    Untrusted(String),
}

/// The subject of a client certificate, read as the API server reads it.
#[derive(Debug, PartialEq, Eq)]
pub struct User {
    /// The common name.
    pub name: String,
    /// The organizations.
    pub groups: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct Statement {
    /// DER certificates, the user's first.
    chain: Vec<Vec<u8>>,
    /// SHA-256 of the public key of each CA that the user trusts the operator by. There are several during a CA rotation.
    audience: Vec<Vec<u8>>,
    /// Seconds since the Unix epoch.
    issued_at: u64,
}

#[derive(Serialize, Deserialize)]
struct Proof {
    /// An encoded [`Statement`].
    statement: Vec<u8>,
    /// The TLS code of the signature scheme.
    scheme: u16,
    signature: Vec<u8>,
}

/// Makes a proof for the operator whose CA certificates are in the PEM text `operator_ca`.
pub fn sign(identity: &CertifiedKey, operator_ca: &str, now: SystemTime) -> Result<Vec<u8>, ProofError> {
    let signer = identity.key.choose_scheme(&SCHEMES).ok_or_else(|| signing_error("unsupported key type"))?;
    let chain = identity.cert.iter().map(|certificate| certificate.to_vec()).collect();
    let statement = Statement { chain, audience: fingerprints(operator_ca), issued_at: seconds(now) };
    let statement = postcard::to_vec(&statement).map_err(signing_error)?;
    let signature = signer.sign(&[DOMAIN, &statement].concat()).map_err(signing_error)?;
    postcard::to_vec(&Proof { statement, scheme: signer.scheme().into(), signature }).map_err(signing_error)
}

/// Verifies a proof for the operator with `operator_ca`, and the certificate in it against `client_ca`. Both are PEM.
pub fn verify(proof: &[u8], operator_ca: &str, client_ca: &str, now: SystemTime) -> Result<User, ProofError> {
    let proof: Proof = postcard::from_bytes(proof).map_err(|_| ProofError::Malformed)?;
    let statement: Statement = postcard::from_bytes(&proof.statement).map_err(|_| ProofError::Malformed)?;
    let chain: Vec<CertificateDer<'_>> = statement.chain.iter().map(|der| der.as_slice().into()).collect();
    let (leaf, intermediates) = chain.split_first().ok_or(ProofError::Malformed)?;
    let certificate = parse(leaf).ok_or(ProofError::Malformed)?;
    verify_signature(&proof, &certificate)?;
    if !fingerprints(operator_ca).iter().any(|fingerprint| statement.audience.contains(fingerprint)) {
        return Err(ProofError::OtherOperator);
    }
    if seconds(now).abs_diff(statement.issued_at) > MAX_SKEW.as_secs() {
        return Err(ProofError::ClockSkew);
    }
    chain::verify(leaf, intermediates, &certificates(client_ca), seconds(now))
        .map_err(ProofError::Untrusted)?;
    user(&certificate)
}

fn verify_signature(proof: &Proof, certificate: &X509Certificate<'_>) -> Result<(), ProofError> {
    let scheme = SignatureScheme::from(proof.scheme);
    let key = &certificate.public_key().subject_public_key.data;
    let message = [DOMAIN, &proof.statement].concat();
    let supported = crypto_provider().signature_verification_algorithms.mapping;
    let matching = supported.iter().filter(|(known, _)| *known == scheme && SCHEMES.contains(known));
    let mut algorithms = matching.flat_map(|(_, algorithms)| algorithms.iter());
    let is_valid =
        algorithms.any(|algorithm| algorithm.verify_signature(key, &message, &proof.signature).is_ok());
    if is_valid { Ok(()) } else { Err(ProofError::BadSignature) }
}

fn user(certificate: &X509Certificate<'_>) -> Result<User, ProofError> {
    let text = |attribute: &AttributeTypeAndValue<'_>| {
        attribute.as_str().map(str::to_owned).map_err(|_| ProofError::Malformed)
    };
    let subject = certificate.subject();
    let name = subject.iter_common_name().last().map(text).transpose()?.filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| ProofError::Untrusted("it has no common name".to_owned()))?;
    Ok(User { name, groups: subject.iter_organization().map(text).collect::<Result<_, _>>()? })
}

fn fingerprints(pem: &str) -> Vec<Vec<u8>> {
    let fingerprint =
        |der: &CertificateDer<'_>| Some(digest(&SHA256, parse(der)?.public_key().raw).as_ref().to_vec());
    certificates(pem).iter().filter_map(fingerprint).collect()
}

fn certificates(pem: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).filter_map(Result::ok).collect()
}

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der).ok().map(|(_, certificate)| certificate)
}

fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

fn signing_error(error: impl ToString) -> ProofError {
    ProofError::Signing(error.to_string())
}
