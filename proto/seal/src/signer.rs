use std::time::SystemTime;

use ring::signature::Ed25519KeyPair;
use serde::{Deserialize, Serialize};
use sluice_plan::{Hash, decode, encode};

use crate::trust::Facts;
use crate::{PlanSignature, SignedPayload, TrustAnchors};

/// The operator's signing key and its certificate.
pub struct Signer {
    pair: Ed25519KeyPair,
    stored: Stored,
    id: Hash,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    /// Encoded as PKCS #8.
    key: Vec<u8>,
    /// Encoded as DER.
    certificate: Vec<u8>,
}

impl Signer {
    /// Returns `None` unless the key is an Ed25519 key in PKCS #8 that matches the certificate.
    pub fn new(key: Vec<u8>, certificate: Vec<u8>) -> Option<Signer> {
        use ring::signature::KeyPair;
        let pair = Ed25519KeyPair::from_pkcs8(&key).ok()?;
        let facts = Facts::read(&certificate)?;
        let matches_certificate = facts.key == pair.public_key().as_ref();
        let id = Hash::of(&certificate);
        matches_certificate.then_some(Signer { pair, stored: Stored { key, certificate }, id })
    }

    /// The encoding includes the private key.
    pub fn encode(&self) -> Vec<u8> {
        encode(&self.stored)
    }

    pub fn decode(bytes: &[u8]) -> Option<Signer> {
        let Stored { key, certificate } = decode(bytes).ok()?;
        Signer::new(key, certificate)
    }

    /// Returns the certificate's hash.
    pub fn id(&self) -> Hash {
        self.id
    }

    pub fn certificate(&self) -> &[u8] {
        &self.stored.certificate
    }

    pub fn signature(&self, statement: &SignedPayload<'_>) -> Vec<u8> {
        self.pair.sign(&statement.bytes()).as_ref().to_vec()
    }

    pub fn seal(&self, statement: &SignedPayload<'_>) -> PlanSignature {
        PlanSignature { certificate: self.stored.certificate.clone(), signature: self.signature(statement) }
    }

    /// Returns the time at which to rotate the key. That is half of its lifetime, so updates in flight stay
    /// valid. Rotation is due immediately if `trust` rejects the certificate for this store, or if a fast
    /// clock issued it and it is not valid yet.
    pub fn replace_at(&self, trust: &TrustAnchors, cluster_id: &str, now: SystemTime) -> SystemTime {
        match trust.certified(&self.stored.certificate, cluster_id) {
            Ok(facts) if facts.begin <= now => facts.half_life(),
            _ => SystemTime::UNIX_EPOCH,
        }
    }
}

impl std::fmt::Debug for Signer {
    /// Omits the private key, because the output may be logged.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Signer").field("id", &self.id()).finish_non_exhaustive()
    }
}
