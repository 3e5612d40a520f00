//! Collects drop samples on a follower for clients that watch them on the leader.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::select_all;
use sluice_proto::v1::SampleBatch;
use tokio::sync::watch;

use crate::{Drops, NodeBatch, Watcher};

/// The samples that the leader's clients watch.
#[derive(Clone, Default, PartialEq)]
pub struct Wanted {
    pub nodes: BTreeSet<String>,
    /// Packets of every verdict, from all nodes.
    pub traffic: bool,
}

/// Local watchers for the nodes that the leader has requested.
pub struct Watched {
    drops: Drops,
    wanted: watch::Receiver<Wanted>,
    watchers: Vec<Watcher>,
}

impl Watched {
    pub fn new(drops: Drops, wanted: watch::Receiver<Wanted>) -> Watched {
        Watched { drops, wanted, watchers: Vec::new() }
    }

    /// Returns the next batch, with missed samples added to its `lost` count. Never returns after the sender of `wanted` is
    /// dropped.
    pub async fn next(&mut self) -> (String, SampleBatch) {
        loop {
            tokio::select! {
                biased;
                changed = self.wanted.changed() => match changed {
                    Ok(()) => self.update_watchers(),
                    Err(_) => std::future::pending().await,
                },
                (published, missed) = next(&mut self.watchers) => {
                    let batch = SampleBatch { lost: published.batch.lost + missed, ..published.batch.clone() };
                    return (published.node.clone(), batch);
                }
            }
        }
    }

    fn update_watchers(&mut self) {
        let wanted = self.wanted.borrow_and_update().clone();
        // The empty name selects all nodes. Further watchers would duplicate samples.
        self.watchers = if wanted.traffic {
            self.drops.watch_with_traffic().into_iter().collect()
        } else if wanted.nodes.contains("") {
            self.drops.watch("").into_iter().collect()
        } else {
            wanted.nodes.iter().filter_map(|node| self.drops.watch(node)).collect()
        };
    }
}

async fn next(watchers: &mut [Watcher]) -> (Arc<NodeBatch>, u64) {
    if watchers.is_empty() {
        std::future::pending::<()>().await;
    }
    let pending = watchers.iter_mut().map(|watcher| Box::pin(watcher.next()));
    let (first, _, _) = select_all(pending).await;
    first
}
