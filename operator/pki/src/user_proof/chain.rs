//! Verifies a client certificate against the cluster's client CAs.

use std::sync::Arc;
use std::time::Duration;

use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use x509_parser::oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA};
use x509_parser::prelude::{X509Certificate, X509Version};

use super::parse;
use crate::crypto_provider;

/// Returns the reason if `leaf` is not valid for client authentication at `now`, in seconds since the Unix epoch.
pub fn verify(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &[CertificateDer<'static>],
    now: u64,
) -> Result<(), String> {
    let is_usable = |root: &&CertificateDer<'static>| parse(root).is_some_and(|root| is_current(&root, now));
    let roots: Vec<CertificateDer<'static>> = roots.iter().filter(is_usable).cloned().collect();
    if let Some(leaf) = parse(leaf).filter(|leaf| leaf.version() == X509Version::V1) {
        return verify_version_1(&leaf, &roots, now);
    }
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(roots);
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(store), Arc::new(crypto_provider()));
    let verifier = verifier.build().map_err(|error| error.to_string())?;
    let now = UnixTime::since_unix_epoch(Duration::from_secs(now));
    verifier.verify_client_cert(leaf, intermediates, now).map(drop).map_err(|error| error.to_string())
}

/// Verifies an X.509 v1 certificate.
///
/// `openssl x509 -req` before OpenSSL 3.2 makes X.509 v1 certificates, which the API server accepts and webpki does not.
/// They have no extensions to check. Only those that a root signed directly are accepted.
fn verify_version_1(
    leaf: &X509Certificate<'_>,
    roots: &[CertificateDer<'_>],
    now: u64,
) -> Result<(), String> {
    if !is_current(leaf, now) {
        return Err("it has expired or is not valid yet".to_owned());
    }
    if [OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA].contains(&leaf.signature_algorithm.algorithm) {
        return Err("it is signed with SHA-1".to_owned());
    }
    let is_issuer = |root: X509Certificate<'_>| {
        root.subject().as_raw() == leaf.issuer().as_raw()
            && leaf.verify_signature(Some(root.public_key())).is_ok()
    };
    let is_trusted = roots.iter().filter_map(|root| parse(root)).any(is_issuer);
    if is_trusted { Ok(()) } else { Err("unknown issuer".to_owned()) }
}

fn is_current(certificate: &X509Certificate<'_>, now: u64) -> bool {
    let validity = certificate.validity();
    i64::try_from(now)
        .is_ok_and(|now| (validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&now))
}
