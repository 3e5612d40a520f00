//! Persists the client's private key and certificate in the agent's store.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use sluice_client::{Identity, IdentityStore};

use crate::store::{IDENTITY, Store};

pub struct DiskIdentityStore(pub Arc<Store>);

impl IdentityStore for DiskIdentityStore {
    fn load(&self) -> Option<Identity> {
        let stored = self
            .0
            .get(IDENTITY)
            .inspect_err(|error| tracing::warn!(%error, "cannot read the stored certificate"));
        let stored = stored.ok().flatten()?;
        Some(Identity { certificate: stored.certificate, private_key: stored.private_key })
    }

    /// If saving fails, the agent keeps running but needs its join token again after a restart.
    fn save(&self, identity: &Identity) {
        let not_after = identity.not_after().unwrap_or(UNIX_EPOCH).duration_since(UNIX_EPOCH);
        let stored = crate::store::Identity {
            certificate: identity.certificate.clone(),
            private_key: identity.private_key.clone(),
            authorities: String::new(),
            not_after: not_after.unwrap_or(Duration::ZERO).as_secs().try_into().unwrap_or(i64::MAX),
        };
        if let Err(error) = self.0.put(IDENTITY, &stored) {
            tracing::warn!(%error, "cannot store the certificate");
        }
    }
}
