//! Persists the client's private key and certificate in the agent's store.
//!
//! A second copy has its own file. The operator replaces everything else in a damaged store, but only for a node that can connect.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use sluice_client::{Identity, IdentityStore};

use crate::store::{self, IDENTITY, IDENTITY_FILE, Store};

pub struct DiskIdentityStore(pub Arc<Store>);

impl DiskIdentityStore {
    fn copy_path(&self) -> PathBuf {
        self.0.path().with_file_name(IDENTITY_FILE)
    }

    fn read_copy(&self) -> Option<store::Identity> {
        postcard::from_bytes(&fs::read(self.copy_path()).ok()?).ok()
    }

    /// Brings both copies up to date.
    fn keep(&self, identity: &store::Identity) {
        if self.0.get(IDENTITY).ok().flatten().as_ref() != Some(identity)
            && let Err(error) = self.0.put(IDENTITY, identity)
        {
            tracing::warn!(%error, "cannot store the certificate");
        }
        if self.read_copy().as_ref() != Some(identity)
            && let Err(error) = self.write_copy(identity)
        {
            tracing::warn!(%error, "cannot write the second copy of the certificate");
        }
    }

    fn write_copy(&self, identity: &store::Identity) -> io::Result<()> {
        let path = self.copy_path();
        let staged = path.with_added_extension("new");
        let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&staged)?;
        file.write_all(&postcard::to_vec(identity).map_err(io::Error::other)?)?;
        file.sync_all()?;
        fs::rename(staged, path)
    }
}

impl IdentityStore for DiskIdentityStore {
    fn load(&self) -> Option<Identity> {
        let stored = self
            .0
            .get(IDENTITY)
            .inspect_err(|error| tracing::warn!(%error, "cannot read the stored certificate"));
        let stored = stored.ok().flatten().or_else(|| self.read_copy())?;
        self.keep(&stored);
        Some(Identity { certificate: stored.certificate, private_key: stored.private_key })
    }

    fn save(&self, identity: &Identity) {
        let not_after = identity.not_after().unwrap_or(UNIX_EPOCH).duration_since(UNIX_EPOCH);
        let stored = store::Identity {
            certificate: identity.certificate.clone(),
            private_key: identity.private_key.clone(),
            authorities: String::new(),
            not_after: not_after.unwrap_or(Duration::ZERO).as_secs().try_into().unwrap_or(i64::MAX),
        };
        self.keep(&stored);
    }
}
