//! How a replica with an empty directory gets its name: from the cluster that is there, or by founding one.

use std::path::Path;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::peers::{Peers, Unreachable};
use crate::rpc::{Call, Reply};
use crate::store::Location;
use crate::{Identity, OpenError, force_new_cluster, store};

/// Whether DIR has a store; does what [`force_new_cluster`](crate::force_new_cluster()) left to be done to it.
///
/// To be asked before anybody is told that there is none: others found a cluster by that word, beside the one that this
/// store is of.
pub fn has_store(dir: &Path, own: &str) -> Result<bool, OpenError> {
    std::fs::create_dir_all(dir).map_err(|source| OpenError::Io { path: dir.to_owned(), source })?;
    force_new_cluster::finish(dir, own)?;
    Ok(dir.join(store::FILE).exists() || Identity::read(dir)?.is_some())
}

/// Returns once DIR has a store. One that is there already is left as it is.
///
/// Until then the replica answers others with [`answer_without_store`](crate::answer_without_store), unless it
/// [has one](has_store).
///
/// # Guarantees
/// * A cluster is founded by the first of `all` only, and only if every other replica says that it has no store.
/// * An id is never used again: who lost its store gets another.
pub async fn bootstrap_or_join(dir: &Path, peers: &Peers) -> Result<(), OpenError> {
    if has_store(dir, &peers.own)? {
        return Ok(());
    }
    let identity = identity(peers).await;
    tracing::info!(%identity, "created this replica's store");
    store::make(&Location::Directory(dir), &identity)?;
    identity.write(dir)
}

pub(crate) async fn identity(peers: &Peers) -> Identity {
    let mut told = Instant::now();
    loop {
        let mut waits_for = Vec::new();
        for address in peers.others() {
            match ask(peers, address, Call::Who).await {
                Ok(Reply::Is(_)) => match join(peers, address.clone()).await {
                    Some(identity) => return identity,
                    None => waits_for.push(format!("{address} (its cluster has no leader now)")),
                },
                Ok(Reply::Empty) if peers.founds() => {}
                Ok(Reply::Empty) => waits_for.push(format!("{address} (has no store either)")),
                Ok(reply) => waits_for.push(format!("{address} ({reply:?})")),
                Err(error) => waits_for.push(format!("{address} ({error})")),
            }
        }
        if waits_for.is_empty() && peers.founds() {
            return Identity::new_cluster();
        }
        if told.elapsed() > TELL {
            told = Instant::now();
            tracing::warn!(waits_for = waits_for.join(", "), "this replica has no store yet");
        }
        sleep(AGAIN).await;
    }
}

/// Follows the words of the replicas to the leader.
async fn join(peers: &Peers, first: String) -> Option<Identity> {
    let mut address = first;
    for _ in 0..HOPS {
        match ask(peers, &address, Call::Join { address: peers.own.clone() }).await {
            Ok(Reply::Joined(identity)) => return Some(identity),
            Ok(Reply::Elsewhere(Some(leader))) => address = leader,
            _ => return None,
        }
    }
    None
}

async fn ask(peers: &Peers, address: &str, call: Call) -> Result<Reply, Unreachable> {
    peers.ask(address, None, call, WITHIN).await
}

const WITHIN: Duration = Duration::from_secs(12);
const AGAIN: Duration = Duration::from_millis(200);
const TELL: Duration = Duration::from_secs(10);
const HOPS: usize = 3;
