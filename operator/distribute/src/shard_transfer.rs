//! Sends shards to one agent, a few at a time, from the state that its update was built from.

use std::collections::VecDeque;
use std::sync::Arc;

use sluice_plan::Hash;
use sluice_proto::v1::{Shard, Shards};
use sluice_raft::State;

/// The size limit of the shards in one message, so that heartbeats can pass between messages.
const MESSAGE_BYTES: usize = 1 << 20;
/// The encoding overhead of a shard, in bytes.
const SHARD_OVERHEAD_BYTES: usize = 48;

pub struct ShardTransfer {
    state: Arc<State>,
    wanted: VecDeque<Hash>,
}

impl ShardTransfer {
    pub fn new(state: Arc<State>) -> ShardTransfer {
        ShardTransfer { state, wanted: VecDeque::new() }
    }

    /// Queues the requested shards. Unknown hashes are ignored.
    pub fn ask(&mut self, hashes: &[Vec<u8>]) {
        let known = |hash: &Hash| self.state.shard(*hash).is_some();
        self.wanted = hashes.iter().filter_map(|hash| Hash::from_slice(hash)).filter(known).collect();
    }

    pub fn has_pending(&self) -> bool {
        !self.wanted.is_empty()
    }

    pub fn next(&mut self) -> Option<Shards> {
        let mut shards = Vec::new();
        let mut room = MESSAGE_BYTES;
        while let Some(&hash) = self.wanted.front() {
            let bytes = self.state.shard(hash).expect("only known shards are noted");
            let size = bytes.len() + SHARD_OVERHEAD_BYTES;
            // The first shard of a message is sent even if it exceeds the limit.
            if size > room && !shards.is_empty() {
                break;
            }
            shards.push(Shard { hash: hash.0.to_vec(), bytes: bytes.clone() });
            self.wanted.pop_front();
            room = room.saturating_sub(size);
        }
        (!shards.is_empty()).then_some(Shards { shards })
    }
}
