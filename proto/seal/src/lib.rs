//! Plan signatures. A signature covers the node, the epoch and all resources that the node must enforce. It
//! comes with the signing key's certificate.
//!
//! The operator and the agent share [`SignedPayload`], so both use the same bytes. The agent trusts only the
//! fleet's CA, which certifies each signing key for a limited time. Keys can therefore be rotated without
//! reconfiguring nodes, and two keys can be valid at once.
//!
//! # Guarantees
//! * A signature is not valid for any other node, store, epoch or set of resources.
//! * The caller passes in the time. This crate reads no clock.

mod signer;
mod statement;
mod trust;

pub use signer::Signer;
pub use statement::SignedPayload;
pub use trust::{ROLE, SignatureError, TrustAnchors, Unreadable};

use serde::{Deserialize, Serialize};

/// The signature of a [`SignedPayload`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanSignature {
    /// The signing key's certificate, in DER.
    pub certificate: Vec<u8>,
    /// An Ed25519 signature.
    pub signature: Vec<u8>,
}
