//! The certificate authority.

use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PKCS_ED25519,
    PublicKeyData, SerialNumber,
};
use sluice_seal::{Signer, TrustAnchors};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

use crate::{NodeName, Peer, PkiError};

/// Issues certificates for nodes, the operator and its administrators.
pub struct CertificateAuthority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
    der: Vec<u8>,
}

/// The certificate chain that an agent receives.
#[derive(Clone, Debug)]
pub struct NodeCertificate {
    /// DER, leaf first.
    pub chain: Vec<Vec<u8>>,
    pub not_after: SystemTime,
}

/// A key and its certificate, both in PEM.
#[derive(Clone)]
pub struct KeyAndCertificate {
    pub certificate: String,
    pub key: String,
}

impl CertificateAuthority {
    /// Limits how long a stolen node key is useful. A node renews after half of this time.
    pub const NODE_VALIDITY: Duration = Duration::from_hours(24);
    /// Limits how long a stolen plan signing key is useful. The operator rotates it after half of this time.
    pub const SIGNER_VALIDITY: Duration = Duration::from_hours(30 * 24);

    /// Generates a CA. The caller must store the returned key.
    pub fn generate(now: SystemTime) -> Result<(CertificateAuthority, KeyAndCertificate), PkiError> {
        let key = generate_key()?.serialize_pem();
        let authority = Self::of_key(&key, now)?;
        let certificate = authority.pem.clone();
        Ok((authority, KeyAndCertificate { certificate, key }))
    }

    /// Creates a new CA certificate for an existing key. Holders of an earlier certificate still trust the same peers and plans.
    pub(crate) fn of_key(key: &str, now: SystemTime) -> Result<CertificateAuthority, PkiError> {
        let pair = KeyPair::from_pem(key)
            .map_err(|error| PkiError::Authority { part: "key", reason: error.to_string() })?;
        let mut params = base_params(now, 10 * YEAR, NODE_CLOCK_LAG);
        params.distinguished_name = subject("sluice-ca", "sluice");
        // The path length 0 forbids intermediate CAs.
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&pair).map_err(request_error)?.pem();
        Self::from_pem(&certificate, key)
    }

    pub fn from_pem(certificate: &str, key: &str) -> Result<CertificateAuthority, PkiError> {
        let unreadable = |part, reason: String| PkiError::Authority { part, reason };
        let key = KeyPair::from_pem(key).map_err(|error| unreadable("key", error.to_string()))?;
        let (_, pem) = x509_parser::pem::parse_x509_pem(certificate.as_bytes())
            .map_err(|error| unreadable("certificate", error.to_string()))?;
        let parsed = pem.parse_x509().map_err(|error| unreadable("certificate", error.to_string()))?;
        if !parsed.is_ca() {
            return Err(unreadable("certificate", "it is not a CA certificate (CA:FALSE)".to_owned()));
        }
        if parsed.public_key().subject_public_key.data.as_ref() != key.der_bytes() {
            return Err(PkiError::KeyMismatch);
        }
        let issuer = Issuer::from_ca_cert_pem(certificate, key)
            .map_err(|error| unreadable("certificate", error.to_string()))?;
        Ok(CertificateAuthority { issuer, pem: certificate.to_owned(), der: pem.contents })
    }

    /// Returns the CA certificate, against which agents and the CLI verify the operator.
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Certifies the key of a DER signing request for `node`, and ignores the rest of the request.
    /// [`NodeIdentity`](crate::NodeIdentity) explains `series`.
    pub fn sign_node(
        &self,
        request: &[u8],
        node: &NodeName,
        series: u64,
        now: SystemTime,
        lifetime: Duration,
    ) -> Result<NodeCertificate, PkiError> {
        let request = CertificateSigningRequestParams::from_der(&request.into()).map_err(request_error)?;
        let mut params = client_params(now, lifetime, node.as_str(), Peer::NODE);
        let was_revoked = series > 0;
        if was_revoked {
            params.distinguished_name.push(DnType::OrganizationalUnitName, series.to_string());
        }
        let leaf = params.signed_by(&request.public_key, &self.issuer).map_err(request_error)?;
        let chain = vec![leaf.der().to_vec(), self.der.clone()];
        Ok(NodeCertificate { chain, not_after: now + lifetime })
    }

    /// Issues a new key for signing the plans of the store with this ID.
    pub fn issue_signer(&self, cluster_id: &str, now: SystemTime) -> Result<Signer, PkiError> {
        let key = KeyPair::generate_for(&PKCS_ED25519).map_err(request_error)?;
        let mut params = base_params(now, Self::SIGNER_VALIDITY, NODE_CLOCK_LAG);
        params.distinguished_name = subject(cluster_id, sluice_seal::ROLE);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::CodeSigning];
        let certificate = params.signed_by(&key, &self.issuer).map_err(request_error)?;
        let signer = Signer::new(key.serialize_der(), certificate.der().to_vec());
        signer.ok_or_else(|| PkiError::Request("the new key does not match its certificate".into()))
    }

    /// Returns trust anchors with only this CA, without any further certificates in `ca.crt`.
    pub fn trust(&self) -> Result<TrustAnchors, PkiError> {
        let first_certificate =
            self.pem.split_inclusive("-----END CERTIFICATE-----").next().unwrap_or_default();
        TrustAnchors::from_pem(first_certificate)
            .map_err(|error| PkiError::Authority { part: "certificate", reason: error.to_string() })
    }

    /// Issues a client certificate for the CLI.
    pub fn issue_admin(&self, name: &str, now: SystemTime) -> Result<KeyAndCertificate, PkiError> {
        self.issue(client_params(now, YEAR, name, Peer::ADMIN))
    }

    /// Issues a replica's certificate, which it uses as a server and as a client of other replicas. `names` are its DNS names and
    /// IP addresses.
    pub fn issue_operator(
        &self,
        names: &[String],
        now: SystemTime,
        lifetime: Duration,
    ) -> Result<KeyAndCertificate, PkiError> {
        let mut params = base_params(now, lifetime, NODE_CLOCK_LAG);
        for name in names {
            let named = CertificateParams::new(vec![name.clone()]);
            let named = named.map_err(|_| PkiError::ServerName { name: name.clone() })?;
            params.subject_alt_names.extend(named.subject_alt_names);
        }
        params.distinguished_name = subject("sluice-operator", Peer::OPERATOR);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.issue(params)
    }

    /// Whether this CA signed the PEM certificate, and it stays valid for at least `margin`.
    pub(crate) fn vouches_for(&self, certificate: &str, now: SystemTime, margin: Duration) -> bool {
        let Ok((_, pem)) = x509_parser::pem::parse_x509_pem(certificate.as_bytes()) else { return false };
        let Ok(leaf) = pem.parse_x509() else { return false };
        let Ok((_, authority)) = X509Certificate::from_der(&self.der) else { return false };
        let until = SystemTime::UNIX_EPOCH + seconds(leaf.validity().not_after.timestamp());
        leaf.verify_signature(Some(authority.public_key())).is_ok() && now + margin < until
    }

    fn issue(&self, params: CertificateParams) -> Result<KeyAndCertificate, PkiError> {
        let key = generate_key()?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(request_error)?.pem();
        Ok(KeyAndCertificate { certificate, key: key.serialize_pem() })
    }
}

fn client_params(now: SystemTime, lifetime: Duration, name: &str, role: &str) -> CertificateParams {
    let mut params = base_params(now, lifetime, OPERATOR_CLOCK_LAG);
    params.distinguished_name = subject(name, role);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params
}

/// The tolerated lag of a node's clock. A machine may start before its clock is synchronized.
const NODE_CLOCK_LAG: Duration = Duration::from_hours(24);
/// The tolerated lag of a replica's clock. It must be small, because agents renew halfway through their certificate's validity,
/// which includes the backdated part.
const OPERATOR_CLOCK_LAG: Duration = Duration::from_secs(300);

/// Returns the parameters that all certificates share. It backdates the certificate for peers whose clock is behind, by at most a
/// quarter of its lifetime.
fn base_params(now: SystemTime, lifetime: Duration, clock_lag: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.not_before = (now - clock_lag.min(lifetime / 4)).into();
    params.not_after = (now + lifetime).into();
    params.use_authority_key_identifier_extension = true;
    // One key is certified more than once (renewal); a serial made from the key would repeat.
    params.serial_number = Some(SerialNumber::from_slice(&rand::random::<[u8; 16]>()));
    params
}

fn subject(name: &str, role: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::OrganizationName, role);
    subject.push(DnType::CommonName, name);
    subject
}

fn request_error(error: rcgen::Error) -> PkiError {
    PkiError::Request(error.to_string())
}

fn seconds(timestamp: i64) -> Duration {
    Duration::from_secs(timestamp.try_into().unwrap_or_default())
}

pub(crate) const YEAR: Duration = Duration::from_hours(365 * 24);

/// rcgen's default curve is P-384, which makes each TLS handshake several times as expensive.
fn generate_key() -> Result<KeyPair, PkiError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(request_error)
}
