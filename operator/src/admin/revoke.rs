//! Revokes all certificates and join tokens issued to a node so far.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use sluice_raft::{ProposeError, Raft, Revocation};
use tokio::time::{Instant, sleep_until};

/// Makes every replica reject the current certificates of `node`. The revocation never expires: a partitioned replica that
/// has not received it keeps renewing the certificates, so their last expiry time is unknown.
///
/// # Errors
/// The revocation could not be committed.
pub async fn revoke(raft: &Raft, node: &str, now: SystemTime) -> Result<(), ProposeError> {
    let previous_series = raft.state().borrow().series(node);
    let since_epoch = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let next_second = since_epoch.as_secs() + 1;
    let next_second_begins = Instant::now() + (Duration::from_secs(next_second) - since_epoch);
    // Join tokens from before the series are void. It exceeds the previous one even if the clock was set back.
    let revocation = Revocation { series: next_second.max(previous_series + 1), until: u64::MAX };
    raft.propose(revocation.command(node)).await?;
    tracing::warn!(node, "the node's certificates are revoked");
    // A token has its time in whole seconds, and one that the caller creates next must be valid.
    sleep_until(next_second_begins).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use sluice_raft::Options;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn each_revocation_raises_the_series_and_never_expires() {
        let dir = tempfile::tempdir().unwrap();
        let raft = Raft::open(dir.path(), Options::new(|reason| panic!("{reason}"))).await.unwrap();
        let _lead = raft.lead().await.unwrap();
        let series = |node: &str| raft.state().borrow().series(node);
        let now = SystemTime::now();
        revoke(&raft, "edge-1", now).await.unwrap();
        let first = series("edge-1");
        // Revoke again within a second, with a clock that is behind.
        revoke(&raft, "edge-1", now - Duration::from_secs(900)).await.unwrap();
        assert!(series("edge-1") > first && first > 0);
        assert!(raft.state().borrow().revocations().all(|(_, revocation)| revocation.until == u64::MAX));
        raft.shutdown().await;
    }
}
