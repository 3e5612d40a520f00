//! Creates, commits and rotates the key that signs plans.
//!
//! The leader replaces the key at half of its lifetime, and all replicas sign with it. Nodes trust only the CA, so plans signed
//! with the previous key remain valid in transit and on disk.

use std::time::{Duration, SystemTime};

use anyhow::Context;
use sluice_pki::CertificateAuthority;
use sluice_raft::{Command, Leadership, SIGNER};
use sluice_seal::Signer;
use tokio::time::sleep;

/// The longest time until a change of the wall clock is noticed.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Rotates the key for as long as this replica is leader.
///
/// # Errors
/// The store failed, this replica is no longer the leader, or the CA cannot issue the certificate.
pub async fn rotate(leadership: &Leadership, authority: &CertificateAuthority) -> anyhow::Result<!> {
    let trust = authority.trust()?;
    let raft = leadership.raft();
    let cluster_id = &raft.identity().cluster_id;
    loop {
        let signer = raft.state().borrow().signer().and_then(|bytes| Signer::decode(bytes));
        let now = SystemTime::now();
        // A missing or unreadable key is due at once.
        let due = signer.map_or(SystemTime::UNIX_EPOCH, |signer| signer.replace_at(&trust, cluster_id, now));
        if now < due {
            sleep(due.duration_since(now).unwrap_or_default().min(CHECK_INTERVAL)).await;
            continue;
        }
        let signer = authority.issue_signer(cluster_id, now).context("the plan signing key")?;
        let certificate = signer.id();
        leadership
            .propose(Command::PutBlob { key: SIGNER.to_owned(), bytes: signer.encode().into() })
            .await?;
        tracing::info!(%certificate, "plans are signed with a new key");
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use sluice_raft::{Options, Raft};
    use tokio::time::timeout;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(20);

    async fn open(dir: &Path) -> Raft {
        Raft::open(dir, Options::new(|reason| panic!("the store failed: {reason}"))).await.unwrap()
    }

    fn authority() -> Arc<CertificateAuthority> {
        Arc::new(CertificateAuthority::generate(SystemTime::now()).unwrap().0)
    }

    /// Runs the rotation until the store has a key that `authority` certified, and returns that key.
    async fn kept(raft: &Raft, authority: &Arc<CertificateAuthority>) -> Signer {
        let (led, vouches) = (raft.clone(), authority.clone());
        let keeping = tokio::spawn(async move { rotate(&led.lead().await.unwrap(), &vouches).await });
        let (trust, cluster_id) = (authority.trust().unwrap(), &raft.identity().cluster_id);
        let now = SystemTime::now();
        let is_good = |signer: &Signer| signer.replace_at(&trust, cluster_id, now) > now;
        let signer = |bytes: &sluice_raft::Bytes| Signer::decode(bytes).filter(is_good);
        let mut states = raft.state();
        let found = timeout(PATIENCE, states.wait_for(|state| state.signer().and_then(signer).is_some()));
        let state = found.await.expect("a key in time").expect("the store is open").clone();
        keeping.abort();
        Signer::decode(state.signer().unwrap()).unwrap()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_signing_key_survives_a_restart_and_rotates_with_the_ca() {
        let dir = tempfile::tempdir().unwrap();
        let raft = open(dir.path()).await;
        let old = authority();
        let first = kept(&raft, &old).await.id();
        assert_eq!(kept(&raft, &old).await.id(), first);
        raft.shutdown().await;

        let raft = open(dir.path()).await;
        assert_eq!(kept(&raft, &old).await.id(), first, "after a restart");
        // The key must rotate while nodes trust both CAs. Afterwards they cannot load stored plans that the old key signed.
        let (_, new) = CertificateAuthority::generate(SystemTime::now()).unwrap();
        let both = CertificateAuthority::from_pem(&(new.certificate + old.pem()), &new.key).unwrap();
        assert_ne!(kept(&raft, &Arc::new(both)).await.id(), first);
        raft.shutdown().await;
    }
}
