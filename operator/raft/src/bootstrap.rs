//! Gives a replica with an empty data directory its identity, by joining a cluster or bootstrapping one.

use std::path::Path;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::peers::{Peers, Unreachable};
use crate::rpc::{Call, Reply};
use crate::store::Location;
use crate::{Backup, Identity, OpenError, force_new_cluster, store};

const CALL_TIMEOUT: Duration = Duration::from_secs(12);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The interval between two warnings that this replica is still waiting.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// The most replicas that one attempt to join calls, counting redirects.
const MAX_HOPS: usize = 3;

/// Returns whether `dir` has a store, after completing any pending [`force_new_cluster`](crate::force_new_cluster()).
///
/// Call this before answering other replicas. If this replica wrongly reported that it has no store, they could bootstrap a
/// second cluster.
pub fn has_store(dir: &Path, own_address: &str) -> Result<bool, OpenError> {
    std::fs::create_dir_all(dir).map_err(|source| OpenError::Io { path: dir.to_owned(), source })?;
    force_new_cluster::finish(dir, own_address)?;
    Ok(dir.join(store::FILE).exists() || Identity::read(dir)?.is_some())
}

/// Whether the replica in `dir` has bootstrapped its cluster, and that has no plans yet.
pub fn is_new_cluster(dir: &Path) -> Result<bool, OpenError> {
    Ok(Identity::read(dir)?.is_some_and(|identity| identity.is_founder()) && Backup::read(dir)?.is_none())
}

/// Returns once `dir` has a store. An existing store is left unchanged.
///
/// Meanwhile, the caller answers other replicas with [`answer_without_store`](crate::answer_without_store), unless [`has_store`]
/// is true.
///
/// # Guarantees
///
/// * Only the first replica in `peers.all` bootstraps a cluster, and only after all others report that they have no store.
/// * A node id is never reused. A replica that lost its store gets a new one.
pub async fn bootstrap_or_join(dir: &Path, peers: &Peers) -> Result<(), OpenError> {
    if has_store(dir, &peers.own)? {
        return Ok(());
    }
    let identity = identity(peers).await;
    tracing::info!(%identity, "created this replica's store");
    store::make(&Location::Directory(dir), &identity)?;
    identity.write(dir)
}

/// Asks the other replicas until this one has joined their cluster, or may bootstrap a new one.
pub(crate) async fn identity(peers: &Peers) -> Identity {
    let mut warned_at = Instant::now();
    loop {
        let mut waits_for = Vec::new();
        for address in peers.others() {
            match ask(peers, address, Call::Who).await {
                Ok(Reply::Is(_)) => match join(peers, address.clone()).await {
                    Some(identity) => return identity,
                    None => waits_for.push(format!("{address} (its cluster has no leader now)")),
                },
                // The first replica bootstraps the cluster if no other has a store.
                Ok(Reply::Empty) if peers.is_first() => {}
                Ok(Reply::Empty) => waits_for.push(format!("{address} (has no store either)")),
                Ok(reply) => waits_for.push(format!("{address} ({reply:?})")),
                Err(error) => waits_for.push(format!("{address} ({error})")),
            }
        }
        if waits_for.is_empty() && peers.is_first() {
            return Identity::new_cluster();
        }
        if warned_at.elapsed() > WARNING_INTERVAL {
            warned_at = Instant::now();
            tracing::warn!(waits_for = waits_for.join(", "), "this replica has no store yet");
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Asks to join, following redirects to the leader.
async fn join(peers: &Peers, first_address: String) -> Option<Identity> {
    let mut address = first_address;
    for _ in 0..MAX_HOPS {
        match ask(peers, &address, Call::Join { address: peers.own.clone() }).await {
            Ok(Reply::Joined(identity)) => return Some(identity),
            Ok(Reply::Elsewhere(Some(leader))) => address = leader,
            _ => return None,
        }
    }
    None
}

async fn ask(peers: &Peers, address: &str, call: Call) -> Result<Reply, Unreachable> {
    peers.ask(address, None, call, CALL_TIMEOUT).await
}
