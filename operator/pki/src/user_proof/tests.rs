use std::assert_matches;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    date_time_ymd,
};
use rustls::pki_types::PrivateKeyDer;

use super::*;

struct Ca {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Ca {
    fn new() -> Ca {
        let (key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::default());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Ca { pem: params.self_signed(&key).unwrap().pem(), issuer: Issuer::new(params, key) }
    }

    /// Issues a client certificate for ann of group ops, after `change` has altered it.
    fn issue(&self, change: impl FnOnce(&mut CertificateParams)) -> CertifiedKey {
        let (key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::default());
        params.distinguished_name.push(DnType::CommonName, "ann");
        params.distinguished_name.push(DnType::OrganizationName, "ops");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        change(&mut params);
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let key =
            crypto_provider().key_provider.load_private_key(PrivateKeyDer::Pkcs8(key.serialize_der().into()));
        CertifiedKey::new(vec![certificate.der().clone()], key.unwrap())
    }
}

fn check(identity: &CertifiedKey, cluster: &Ca) -> Result<User, ProofError> {
    let (operator, now) = (Ca::new(), SystemTime::now());
    verify(&sign(identity, &operator.pem, now).unwrap(), &operator.pem, &cluster.pem, now)
}

#[test]
fn valid_proof_names_the_user_and_groups() {
    let cluster = Ca::new();
    let user = User { name: "ann".into(), groups: vec!["ops".into()] };
    assert_eq!(check(&cluster.issue(|_| {}), &cluster), Ok(user));
}

#[test]
fn certificates_that_the_api_server_rejects_are_rejected() {
    let cluster = Ca::new();
    for identity in [
        Ca::new().issue(|_| {}),
        cluster.issue(|params| params.not_after = date_time_ymd(2020, 1, 1)),
        cluster.issue(|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]),
        cluster.issue(|params| _ = params.distinguished_name.remove(DnType::CommonName)),
    ] {
        assert_matches!(check(&identity, &cluster), Err(ProofError::Untrusted(_)));
    }
}

#[test]
fn certificate_without_its_key_is_rejected() {
    let cluster = Ca::new();
    let identity = CertifiedKey::new(cluster.issue(|_| {}).cert, cluster.issue(|_| {}).key);
    assert_eq!(check(&identity, &cluster), Err(ProofError::BadSignature));
}

#[test]
fn proof_is_bound_to_one_operator_and_a_short_time() {
    let (cluster, operator, other, now) = (Ca::new(), Ca::new(), Ca::new(), SystemTime::now());
    let proof = sign(&cluster.issue(|_| {}), &operator.pem, now).unwrap();
    assert_eq!(verify(&proof, &other.pem, &cluster.pem, now), Err(ProofError::OtherOperator));
    let rotating = format!("{}{}", other.pem, operator.pem);
    assert!(verify(&proof, &rotating, &cluster.pem, now + MAX_SKEW).is_ok());
    for time in [now + 2 * MAX_SKEW, now - 2 * MAX_SKEW] {
        assert_eq!(verify(&proof, &operator.pem, &cluster.pem, time), Err(ProofError::ClockSkew));
    }
}

#[test]
fn truncated_or_altered_proof_is_rejected() {
    let (cluster, operator, now) = (Ca::new(), Ca::new(), SystemTime::now());
    let proof = sign(&cluster.issue(|_| {}), &operator.pem, now).unwrap();
    for position in 0..proof.len() {
        let mut altered = proof.clone();
        altered[position] ^= 0x10;
        for damaged in [&altered[..], &proof[..position]] {
            assert!(verify(damaged, &operator.pem, &cluster.pem, now).is_err(), "byte {position}");
        }
    }
}
