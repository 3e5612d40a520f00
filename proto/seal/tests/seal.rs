//! Tests plan signatures with a real CA.
#![allow(clippy::unwrap_used, reason = "a helper's panic is the test's failure")]

use std::assert_matches;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use sluice_pki::CertificateAuthority;
use sluice_plan::{Epoch, Hash};
use sluice_seal::{PlanSignature, SignatureError, SignedPayload, Signer, TrustAnchors};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

const STATEMENT: SignedPayload<'_> = SignedPayload {
    cluster_id: "store",
    node: "edge-1",
    epoch: Epoch { incarnation: 1, term: 2, index: 3 },
    fleet_hash: Hash([7; 32]),
    schema: 3,
};

const DAY: Duration = Duration::from_secs(86_400);

/// Certificate times have a resolution of one second.
fn now() -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(1_900_000_000)
}

fn authority() -> CertificateAuthority {
    CertificateAuthority::generate(now()).unwrap().0
}

#[test]
fn signature_is_valid_only_for_its_payload() {
    let authority = authority();
    let trust = authority.trust().unwrap();
    let seal = authority.issue_signer("store", now()).unwrap().seal(&STATEMENT);
    assert_eq!(trust.verify(&STATEMENT, &seal, now()), Ok(()));
    for other in [
        SignedPayload { node: "edge-2", ..STATEMENT },
        SignedPayload { epoch: Epoch { index: 4, ..STATEMENT.epoch }, ..STATEMENT },
        SignedPayload { epoch: Epoch { incarnation: 0, ..STATEMENT.epoch }, ..STATEMENT },
        SignedPayload { fleet_hash: Hash([8; 32]), ..STATEMENT },
        SignedPayload { schema: 2, ..STATEMENT },
    ] {
        assert_eq!(trust.verify(&other, &seal, now()), Err(SignatureError::Altered), "{other:?}");
    }
    let elsewhere = SignedPayload { cluster_id: "other", ..STATEMENT };
    assert_matches!(trust.verify(&elsewhere, &seal, now()), Err(SignatureError::Foreign(_)));
}

#[test]
fn altered_signature_or_certificate_is_rejected() {
    let authority = authority();
    let trust = authority.trust().unwrap();
    let seal = authority.issue_signer("store", now()).unwrap().seal(&STATEMENT);
    for at in 0..seal.signature.len() {
        let mut altered = seal.clone();
        altered.signature[at] ^= 1;
        assert_eq!(trust.verify(&STATEMENT, &altered, now()), Err(SignatureError::Altered), "byte {at}");
    }
    // The CA's signature has several valid encodings, so alter only the signed part of the certificate.
    let (_, certificate) = X509Certificate::from_der(&seal.certificate).unwrap();
    let signed = certificate.tbs_certificate.as_ref();
    let begin = signed.as_ptr() as usize - seal.certificate.as_ptr() as usize;
    for at in begin..begin + signed.len() {
        let mut altered = seal.clone();
        altered.certificate[at] ^= 1;
        assert!(trust.verify(&STATEMENT, &altered, now()).is_err(), "byte {at} of the certificate");
    }
}

#[test]
fn persisted_signature_stays_valid_after_certificate_expiry() {
    let authority = authority();
    let trust = authority.trust().unwrap();
    let seal = authority.issue_signer("store", now()).unwrap().seal(&STATEMENT);
    let late = now() + CertificateAuthority::SIGNER_VALIDITY;
    assert_eq!(trust.verify(&STATEMENT, &seal, late), Err(SignatureError::Expired));
    assert_eq!(trust.verify_persisted(&STATEMENT, &seal), Ok(()));
    let other_ca = CertificateAuthority::generate(now()).unwrap().0.trust().unwrap();
    assert_matches!(other_ca.verify_persisted(&STATEMENT, &seal), Err(SignatureError::Foreign(_)));
    assert_eq!(trust.verify_persisted(&STATEMENT, &PlanSignature::default()), Err(SignatureError::Unsigned));
}

#[test]
fn old_and_new_ca_can_both_be_trusted() {
    let (old, new) = (authority(), authority());
    let both = TrustAnchors::from_pem(&format!("{}{}", old.pem(), new.pem())).unwrap();
    for authority in [&old, &new] {
        let seal = authority.issue_signer("store", now()).unwrap().seal(&STATEMENT);
        assert_eq!(both.verify(&STATEMENT, &seal, now()), Ok(()));
    }
    for text in ["", "no certificate", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"] {
        assert!(TrustAnchors::from_pem(text).is_err(), "{text:?}");
    }
}

#[test]
fn signer_round_trips_and_is_rotated_on_time() {
    let authority = authority();
    let signer = authority.issue_signer("store", now()).unwrap();
    let again = Signer::decode(&signer.encode()).unwrap();
    assert_eq!((again.id(), again.seal(&STATEMENT)), (signer.id(), signer.seal(&STATEMENT)));
    assert!(!format!("{signer:?}").contains("key"), "the key stays out of logs");
    assert!(Signer::decode(&signer.encode()[1..]).is_none());

    let trust = authority.trust().unwrap();
    let due = signer.replace_at(&trust, "store", now());
    let half = now() + CertificateAuthority::SIGNER_VALIDITY / 2;
    assert!(half - DAY < due && due <= half, "{due:?}");
    assert_eq!(signer.replace_at(&trust, "other", now()), UNIX_EPOCH, "the key belongs to another store");
    let ahead = now() - 2 * DAY;
    assert_eq!(signer.replace_at(&trust, "store", ahead), UNIX_EPOCH, "the certificate is not valid yet");
    let other_ca = self::authority().trust().unwrap();
    assert_eq!(signer.replace_at(&other_ca, "store", now()), UNIX_EPOCH, "the CA was replaced");
}
