//! Announces running packet captures to agent streams, and carries their packets back.
//!
//! A node runs one capture at a time: the oldest that selects it. A stream never waits for a reader. A batch that finds no room
//! loses its packets, and its totals reveal the loss.

mod lessor;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use prost::Message;
use sluice_proto::v1::{CaptureBatch, CaptureOrder};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};

use lessor::Lessor;

/// Bytes of batches that can wait for a reader.
const QUEUE_BYTES: usize = 16 << 20;
/// Memory that a batch, an origin or a packet takes besides its encoded bytes.
const OVERHEAD_BYTES: usize = 200;

#[derive(Clone, Debug, Default)]
pub struct Captures {
    /// The reader of each feed, by the feed's number. A newer feed has a higher number.
    readers: watch::Sender<Readers>,
    /// The number of the next feed.
    feeds: Arc<AtomicU64>,
}

type Readers = BTreeMap<u64, Reader>;
type Queued = (String, CaptureBatch, OwnedSemaphorePermit);
/// The totals of each node and capture whose latest batch found no room.
type Discarded = Arc<Mutex<BTreeMap<(String, u64), CaptureBatch>>>;

#[derive(Debug)]
pub struct Reader {
    orders: Vec<CaptureOrder>,
    queue: mpsc::UnboundedSender<Queued>,
    room: Arc<Semaphore>,
    discarded: Discarded,
}

/// Orders captures and receives their batches. Dropping it ends the captures.
pub struct CaptureFeed {
    number: u64,
    captures: Captures,
    sender: mpsc::UnboundedSender<Queued>,
    receiver: mpsc::UnboundedReceiver<Queued>,
    room: Arc<Semaphore>,
    discarded: Discarded,
}

impl Captures {
    pub fn feed(&self) -> CaptureFeed {
        let (sender, receiver) = mpsc::unbounded_channel();
        CaptureFeed {
            number: self.feeds.fetch_add(1, Ordering::Relaxed),
            captures: self.clone(),
            sender,
            receiver,
            room: Arc::new(Semaphore::new(QUEUE_BYTES)),
            discarded: Discarded::default(),
        }
    }

    /// Returns the running captures, the oldest first.
    pub fn orders(&self) -> Vec<CaptureOrder> {
        self.readers.borrow().values().flat_map(|reader| reader.orders.clone()).collect()
    }

    /// Returns a receiver that is notified whenever a capture starts, is renewed or ends.
    pub fn changes(&self) -> watch::Receiver<BTreeMap<u64, Reader>> {
        self.readers.subscribe()
    }

    /// Returns the id of the capture that the node is to run.
    pub fn assigned_to(&self, node: &str) -> Option<u64> {
        assigned(&self.readers.borrow(), node).map(|order| order.id)
    }

    /// Queues a batch for the reader of its capture. Discards the batch unless that capture selects the node.
    pub fn publish(&self, node: &str, batch: CaptureBatch) {
        let readers = self.readers.borrow();
        let is_ordered = |order: &CaptureOrder| order.id == batch.id && selects(order, node);
        let Some(reader) = readers.values().find(|reader| reader.orders.iter().any(is_ordered)) else {
            return;
        };
        let bytes = batch.encoded_len() + OVERHEAD_BYTES * (1 + batch.origins.len() + batch.packets.len());
        let mut discarded = reader.discarded.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (node.to_owned(), batch.id);
        match reader.room.clone().try_acquire_many_owned(u32::try_from(bytes).unwrap_or(u32::MAX)) {
            Ok(room) => {
                discarded.remove(&key);
                let (node, _) = key;
                let _ = reader.queue.send((node, batch, room));
            }
            Err(_) => {
                discarded.insert(key, without_packets(batch));
            }
        }
    }

    pub(crate) fn lessor(&self) -> Lessor {
        Lessor::new(self.readers.subscribe())
    }
}

impl CaptureFeed {
    /// Replaces this feed's captures and renews their leases. Agents stop a capture that is not renewed for 15 seconds.
    pub fn order(&self, orders: Vec<CaptureOrder>) {
        self.captures.readers.send_if_modified(|readers| {
            if orders.is_empty() {
                return readers.remove(&self.number).is_some();
            }
            readers.insert(
                self.number,
                Reader {
                    orders,
                    queue: self.sender.clone(),
                    room: self.room.clone(),
                    discarded: self.discarded.clone(),
                },
            );
            true
        });
    }

    /// Returns the next batch with its node. Nothing is lost if the call is cancelled.
    pub async fn next(&mut self) -> (String, CaptureBatch) {
        if let Some(waiting) = self.try_next() {
            return waiting;
        }
        let (node, batch, _) = self.receiver.recv().await.expect("the feed holds a sender of its queue");
        (node, batch)
    }

    /// Returns `None` if no batch is waiting.
    pub fn try_next(&mut self) -> Option<(String, CaptureBatch)> {
        // The lock keeps totals from overtaking an earlier batch.
        let mut discarded = self.discarded.lock().unwrap_or_else(PoisonError::into_inner);
        if let Ok((node, batch, _)) = self.receiver.try_recv() {
            return Some((node, batch));
        }
        let ((node, _), totals) = discarded.pop_first()?;
        Some((node, totals))
    }
}

impl Drop for CaptureFeed {
    fn drop(&mut self) {
        self.order(Vec::new());
    }
}

/// Returns a batch whose totals count the packets of this one as lost.
pub fn without_packets(batch: CaptureBatch) -> CaptureBatch {
    let sent_before = batch.sent_before.saturating_add(batch.packets.len() as u64);
    CaptureBatch { sent_before, origins: Vec::new(), packets: Vec::new(), ..batch }
}

fn assigned<'a>(readers: &'a Readers, node: &str) -> Option<&'a CaptureOrder> {
    readers.values().flat_map(|reader| &reader.orders).find(|order| selects(order, node))
}

fn selects(order: &CaptureOrder, node: &str) -> bool {
    order.nodes.is_empty() || order.nodes.iter().any(|selected| selected == node)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use sluice_proto::v1::CapturedPacket;

    use super::*;

    fn start(captures: &Captures, id: u64, nodes: &[&str]) -> CaptureFeed {
        let feed = captures.feed();
        feed.order(vec![CaptureOrder {
            id,
            nodes: nodes.iter().map(|&node| node.into()).collect(),
            options: None,
        }]);
        feed
    }

    /// Returns the id and whether the lease keeps the capture running.
    fn lease(lessor: &mut Lessor, node: &str) -> Option<(u64, bool)> {
        lessor.changed(node).now_or_never();
        lessor.next(node).map(|lease| (lease.id, lease.for_ms > 0))
    }

    #[test]
    fn a_node_runs_the_oldest_capture_that_selects_it() {
        let captures = Captures::default();
        let first = start(&captures, 9, &["a"]);
        let (mut a, mut b) = (captures.lessor(), captures.lessor());
        assert_eq!((lease(&mut a, "a"), lease(&mut b, "b")), (Some((9, true)), None));
        assert_eq!(lease(&mut a, "a"), None, "nothing has changed");
        let second = start(&captures, 3, &[]);
        assert_eq!((lease(&mut a, "a"), lease(&mut b, "b")), (Some((9, true)), Some((3, true))));
        drop(first);
        assert_eq!((lease(&mut a, "a"), captures.assigned_to("a")), (Some((3, true)), Some(3)));
        drop(second);
        assert_eq!((lease(&mut a, "a"), lease(&mut a, "a")), (Some((0, false)), None));
    }

    #[test]
    fn a_reader_gets_only_the_batches_of_its_nodes_and_only_as_many_as_fit() {
        let captures = Captures::default();
        let mut feed = start(&captures, 1, &["a"]);
        let packets = vec![CapturedPacket { packet: vec![0; QUEUE_BYTES / 4].into(), ..Default::default() }];
        let batch = |id| CaptureBatch { id, packets: packets.clone(), ..CaptureBatch::default() };
        captures.publish("b", batch(1));
        captures.publish("a", batch(2));
        assert!(feed.try_next().is_none());
        for _ in 0..2 {
            (0..5).for_each(|_| captures.publish("a", batch(1)));
            let sizes = std::iter::from_fn(|| feed.try_next()).map(|(_, batch)| batch.packets.len());
            assert_eq!(sizes.collect::<Vec<_>>(), [1, 1, 1, 0]);
        }
    }

    #[test]
    fn the_totals_of_the_last_discarded_batch_still_arrive() {
        let captures = Captures::default();
        let mut feed = start(&captures, 1, &[]);
        let packets =
            vec![CapturedPacket { packet: vec![0; QUEUE_BYTES / 3].into(), ..CapturedPacket::default() }];
        for sent_before in 0..5 {
            captures.publish(
                "a",
                CaptureBatch { id: 1, sent_before, packets: packets.clone(), ..CaptureBatch::default() },
            );
        }
        let received =
            std::iter::from_fn(|| feed.try_next()).map(|(_, batch)| (batch.sent_before, batch.packets.len()));
        assert_eq!(received.collect::<Vec<_>>(), [(0, 1), (1, 1), (5, 0)]);
    }
}
