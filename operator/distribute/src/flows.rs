//! Carries sFlow datagrams from agent streams and switches to the leader's detector.
//!
//! Senders never wait. A slow reader misses batches, and is told how many.

use std::sync::Arc;

use sluice_proto::v1::FlowBatch;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, broadcast};

/// Batches that can wait for the reader. 5,000 agents send this many in 0.8 s.
const CAPACITY: usize = 8_192;
/// The memory of all waiting batches.
const QUEUE_BYTES: usize = 64 << 20;
/// The size limit of a batch's datagrams. An agent's largest batch is smaller.
const MAX_BATCH_BYTES: usize = 192 << 10;
/// Room for the reports of armed defences beside a full batch.
const MAX_REPORT_BYTES: usize = 96 << 10;
/// Room for the rates of services. One protection's take up to 24 KiB.
const MAX_LOAD_BYTES: usize = 48 << 10;
/// Each sample has at most one note, and takes more than 64 bytes.
const MAX_NOTES: usize = MAX_BATCH_BYTES / 64;
/// Memory that an empty datagram takes.
const DATAGRAM_OVERHEAD: usize = 32;

#[derive(Clone, Debug)]
pub struct Flows {
    queue: broadcast::Sender<Arc<SenderFlows>>,
    /// One permit for each free byte of the queue.
    room: Arc<Semaphore>,
}

#[derive(Debug)]
pub struct SenderFlows {
    /// A node's name, or [`Flows::SWITCH`] and an address.
    pub sender: String,
    pub batch: FlowBatch,
    /// Returns the batch's bytes to the queue when the last reader is done.
    _room: Option<OwnedSemaphorePermit>,
}

impl Default for Flows {
    fn default() -> Flows {
        Flows { queue: broadcast::Sender::new(CAPACITY), room: Arc::new(Semaphore::new(QUEUE_BYTES)) }
    }
}

impl Flows {
    /// The prefix of the sender's name for datagrams that arrived over UDP. No node's name contains a slash.
    pub const SWITCH: &str = "switch/";

    /// Queues a batch. Discards the datagrams beyond the size limit of a batch or of the queue, and counts each as one lost sample.
    pub fn publish(&self, sender: &str, mut batch: FlowBatch) {
        let received = batch.datagrams.len();
        let bytes = cut_to_size(&mut batch);
        let room = self.room.clone().try_acquire_many_owned(bytes as u32).ok();
        if room.is_none() {
            batch = FlowBatch { lost: batch.lost, ..FlowBatch::default() };
        }
        batch.lost = batch.lost.saturating_add((received - batch.datagrams.len()) as u64);
        // There is no reader while no replica is the leader.
        let _ = self.queue.send(Arc::new(SenderFlows { sender: sender.to_owned(), batch, _room: room }));
    }

    pub fn subscribe(&self) -> broadcast::Receiver<Arc<SenderFlows>> {
        self.queue.subscribe()
    }
}

/// Cuts a batch to the size limits, and returns the bytes that it then takes.
fn cut_to_size(batch: &mut FlowBatch) -> usize {
    let sample_bytes = keep_within(&mut batch.datagrams, MAX_BATCH_BYTES);
    let report_bytes = keep_within(&mut batch.armed, MAX_BATCH_BYTES + MAX_REPORT_BYTES - sample_bytes);
    let load_bytes = keep_within(&mut batch.loads, MAX_LOAD_BYTES);
    batch.notes.truncate(MAX_NOTES);
    batch.notes.shrink_to_fit();
    sample_bytes + report_bytes + load_bytes + size_of_val(batch.notes.as_slice())
}

/// Keeps the first messages that fit into `limit` bytes, and returns their size.
fn keep_within<T: AsRef<[u8]>>(messages: &mut Vec<T>, limit: usize) -> usize {
    let size = |message: &T| DATAGRAM_OVERHEAD + message.as_ref().len();
    let mut bytes = 0;
    messages.retain(|message| {
        bytes += size(message);
        bytes <= limit
    });
    messages.shrink_to_fit();
    messages.iter().map(size).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_batch_is_cut_and_the_rest_is_counted() {
        let flows = Flows::default();
        let mut reader = flows.subscribe();
        flows.publish(
            "edge-1",
            FlowBatch { datagrams: vec![vec![0; 1400]; 1000], lost: 5, ..FlowBatch::default() },
        );
        let FlowBatch { datagrams, lost, .. } = &reader.try_recv().unwrap().batch;
        assert_eq!((datagrams.len(), *lost), (137, 5 + 863));
    }

    #[test]
    fn half_a_second_of_a_large_fleets_batches_can_wait() {
        let flows = Flows::default();
        let mut reader = flows.subscribe();
        for _ in 0..5_000 {
            flows.publish("edge-1", FlowBatch { datagrams: vec![vec![0; 1400]], ..FlowBatch::default() });
        }
        assert!((0..5_000).all(|_| reader.try_recv().unwrap().batch.datagrams.len() == 1));
    }

    #[test]
    fn a_full_queue_counts_new_samples_as_lost_until_it_is_read() {
        let flows = Flows::default();
        let mut reader = flows.subscribe();
        let publish = || {
            let datagram = vec![0; (64 << 10) - DATAGRAM_OVERHEAD];
            flows.publish("edge-1", FlowBatch { datagrams: vec![datagram], ..FlowBatch::default() });
        };
        (0..1_030).for_each(|_| publish());
        let lost: u64 = (0..1_030).map(|_| reader.try_recv().unwrap().batch.lost).sum();
        assert_eq!(lost, 6);
        publish();
        assert_eq!(reader.try_recv().unwrap().batch.datagrams.len(), 1);
    }
}
