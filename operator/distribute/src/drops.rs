//! Carries samples of dropped packets from agent streams to watching clients. Samples bypass the event channel. A slow watcher
//! misses samples and is told how many, so a flood of them blocks nothing.

mod sample_lease;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use sluice_proto::v1::SampleBatch;
use tokio::sync::{broadcast, watch};

pub(crate) use sample_lease::SampleLease;

/// The number of batches, from all nodes, that can wait for a watcher.
const MAX_WAITING_BATCHES: usize = 256;
/// The maximum number of watchers. Each gets its own copy of the samples, which costs memory and bandwidth.
const MAX_WATCHERS: usize = 32;

/// The hub to which streams publish samples and watchers subscribe.
#[derive(Clone, Debug)]
pub struct Drops {
    watchers: watch::Sender<HashMap<u64, Selection>>,
    feed: broadcast::Sender<Arc<NodeBatch>>,
    count: Arc<Mutex<Count>>,
}

/// The samples that one watcher wants.
#[derive(Clone, Debug)]
pub struct Selection {
    /// An empty name selects all nodes.
    pub node: String,
    /// Packets of every verdict, besides the drop samples.
    pub traffic: bool,
}

#[derive(Debug, Default)]
struct Count {
    watchers: u64,
    samples: u64,
}

#[derive(Debug)]
pub struct NodeBatch {
    pub node: String,
    pub batch: SampleBatch,
    /// The number of samples that all nodes published before this batch.
    before: u64,
}

/// A subscription to samples. Its nodes are asked to sample until it is dropped.
pub struct Watcher {
    id: u64,
    node: String,
    drops: Drops,
    feed: broadcast::Receiver<Arc<NodeBatch>>,
    /// The number of published samples that this watcher has accounted for.
    seen: u64,
    /// Missed samples that have not been reported to the watcher yet.
    missed: u64,
}

impl NodeBatch {
    /// Creates a batch without publishing it.
    pub fn new(node: &str, batch: SampleBatch) -> NodeBatch {
        NodeBatch { node: node.to_owned(), batch, before: 0 }
    }
}

impl Default for Drops {
    fn default() -> Drops {
        Drops {
            watchers: watch::Sender::default(),
            feed: broadcast::Sender::new(MAX_WAITING_BATCHES),
            count: Arc::default(),
        }
    }
}

impl Drops {
    /// Starts watching a node, or all nodes if `node` is empty. Returns `None` if there are too many watchers.
    pub fn watch(&self, node: &str) -> Option<Watcher> {
        self.subscribe(Selection { node: node.to_owned(), traffic: false })
    }

    /// Starts watching all nodes, and makes them sample packets of every verdict too.
    pub fn watch_with_traffic(&self) -> Option<Watcher> {
        self.subscribe(Selection { node: String::new(), traffic: true })
    }

    fn subscribe(&self, selection: Selection) -> Option<Watcher> {
        let (id, seen, feed) = self.with_count(|count| {
            count.watchers += 1;
            (count.watchers, count.samples, self.feed.subscribe())
        });
        let is_registered = self.watchers.send_if_modified(|watchers| {
            let has_room = watchers.len() < MAX_WATCHERS;
            if has_room {
                watchers.insert(id, selection.clone());
            }
            has_room
        });
        if !is_registered {
            return None;
        }
        Some(Watcher { id, node: selection.node, drops: self.clone(), feed, seen, missed: 0 })
    }

    /// Returns the selection of each watcher.
    pub fn watched(&self) -> watch::Receiver<HashMap<u64, Selection>> {
        self.watchers.subscribe()
    }

    /// Sends a node's samples to its watchers.
    pub fn publish(&self, node: &str, batch: SampleBatch) {
        self.with_count(|count| {
            let before = count.samples;
            count.samples += batch.samples.len() as u64;
            // The send fails only if there is no watcher.
            let _ = self.feed.send(Arc::new(NodeBatch { node: node.to_owned(), batch, before }));
        });
    }

    /// Returns the sample lease for a node's stream.
    pub(crate) fn sample_lease(&self, node: &str) -> SampleLease {
        SampleLease::new(node, self.watchers.subscribe())
    }

    fn with_count<R>(&self, change: impl FnOnce(&mut Count) -> R) -> R {
        // No code that can panic runs under the lock.
        change(&mut self.count.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Watcher {
    /// Returns the next batch of the watched node, and the number of samples that this watcher missed by being slow. That number
    /// includes other nodes' samples.
    pub async fn next(&mut self) -> (Arc<NodeBatch>, u64) {
        loop {
            match self.feed.recv().await {
                Ok(batch) => {
                    self.missed += batch.before - self.seen;
                    self.seen = batch.before + batch.batch.samples.len() as u64;
                    if self.node.is_empty() || self.node == batch.node {
                        return (batch, std::mem::take(&mut self.missed));
                    }
                }
                // The next batch reveals how many samples were missed.
                Err(broadcast::error::RecvError::Lagged(_)) => {}
                Err(broadcast::error::RecvError::Closed) => {
                    unreachable!("a watcher holds a sender of its feed")
                }
            }
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.drops.watchers.send_modify(|watchers| {
            watchers.remove(&self.id);
        });
    }
}

#[cfg(test)]
mod tests {
    use sluice_proto::v1::DropSample;

    use super::*;

    fn batch(samples: usize) -> SampleBatch {
        SampleBatch { samples: vec![DropSample::default(); samples], ..SampleBatch::default() }
    }

    #[tokio::test]
    async fn slow_watcher_blocks_nothing_and_counts_missed_samples() {
        let drops = Drops::default();
        drops.publish("edge-1", batch(7));
        let mut watcher = drops.watch("edge-2").unwrap();
        for _ in 0..MAX_WAITING_BATCHES {
            drops.publish("edge-1", batch(3));
            drops.publish("edge-2", batch(2));
        }
        let mut found = (0, 0);
        for _ in 0..MAX_WAITING_BATCHES / 2 {
            let (batch, missed) = watcher.next().await;
            assert_eq!(batch.node, "edge-2");
            found = (found.0 + batch.batch.samples.len(), found.1 + missed);
        }
        assert_eq!(found, (MAX_WAITING_BATCHES, MAX_WAITING_BATCHES as u64 * 5 / 2));
    }

    #[test]
    fn watcher_count_is_limited() {
        let drops = Drops::default();
        let mut watchers: Vec<_> = (0..MAX_WATCHERS).map(|_| drops.watch("").unwrap()).collect();
        assert!(drops.watch("").is_none());
        watchers.pop();
        assert!(drops.watch("").is_some());
    }
}
