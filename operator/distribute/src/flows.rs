//! Carries sFlow datagrams from agent streams and switches to the leader's detector.
//!
//! Senders never wait. A slow reader misses batches, and is told how many.

use std::sync::Arc;

use sluice_proto::v1::FlowBatch;
use tokio::sync::broadcast;

/// Batches that can wait for the reader.
const CAPACITY: usize = 512;
/// An agent's largest batch is smaller. Together with the capacity, this bounds the memory.
const MAX_BATCH_BYTES: usize = 192 << 10;
/// Room for the reports of armed defences beside a full batch.
const MAX_REPORT_BYTES: usize = 96 << 10;
/// A sample takes more than 64 bytes.
const MAX_NOTES: usize = MAX_BATCH_BYTES / 64;
/// Memory that an empty datagram takes.
const DATAGRAM_OVERHEAD: usize = 32;

#[derive(Clone, Debug)]
pub struct Flows(broadcast::Sender<Arc<SenderFlows>>);

#[derive(Debug)]
pub struct SenderFlows {
    /// A node's name, or [`Flows::SWITCH`] and an address.
    pub sender: String,
    pub batch: FlowBatch,
}

impl Default for Flows {
    fn default() -> Flows {
        Flows(broadcast::Sender::new(CAPACITY))
    }
}

impl Flows {
    /// Starts the sender of datagrams that arrived over UDP. No node's name contains a slash.
    pub const SWITCH: &str = "switch/";

    /// Discards the datagrams beyond the size limit, and counts each as one lost sample.
    pub fn publish(&self, sender: &str, mut batch: FlowBatch) {
        let (mut bytes, received) = (0, batch.datagrams.len());
        batch.datagrams.retain(|datagram| {
            bytes += DATAGRAM_OVERHEAD + datagram.len();
            bytes <= MAX_BATCH_BYTES
        });
        batch.datagrams.shrink_to_fit();
        batch.armed.retain(|report| {
            bytes += DATAGRAM_OVERHEAD + report.len();
            bytes <= MAX_BATCH_BYTES + MAX_REPORT_BYTES
        });
        batch.armed.shrink_to_fit();
        batch.notes.truncate(MAX_NOTES);
        batch.notes.shrink_to_fit();
        batch.lost = batch.lost.saturating_add((received - batch.datagrams.len()) as u64);
        // There is no reader while no replica is the leader.
        _ = self.0.send(Arc::new(SenderFlows { sender: sender.to_owned(), batch }));
    }

    pub fn subscribe(&self) -> broadcast::Receiver<Arc<SenderFlows>> {
        self.0.subscribe()
    }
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
}
