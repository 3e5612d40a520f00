//! Caches the decoded plan signing key for all streams.

use std::sync::{Arc, Mutex, PoisonError};

use sluice_raft::{Bytes, State};
use sluice_seal::Signer;

#[derive(Default)]
pub struct Signers(Mutex<Option<DecodedKey>>);

struct DecodedKey {
    stored: Bytes,
    /// `None` if this release cannot decode the key.
    signer: Option<Arc<Signer>>,
}

impl Signers {
    /// Returns `None` if the state has no signing key, or one that this release cannot decode.
    pub fn of(&self, state: &State) -> Option<Arc<Signer>> {
        let stored = state.signer()?;
        // No code that can panic runs under the lock.
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(cached) = last.as_ref()
            && cached.stored == *stored
        {
            return cached.signer.clone();
        }
        let signer = Signer::decode(stored).map(Arc::new);
        if signer.is_none() {
            tracing::error!("cannot read the plan signing key: agents get no updates until it is replaced");
        }
        *last = Some(DecodedKey { stored: stored.clone(), signer: signer.clone() });
        signer
    }
}
