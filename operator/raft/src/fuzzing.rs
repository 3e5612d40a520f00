//! Entry points for fuzzing the decoders of messages from other replicas.

use crate::State;
use crate::rpc::{Reply, decode};
use crate::store::snapshot;

pub fn is_reply(bytes: &[u8]) -> bool {
    decode::<Reply>(bytes).is_ok()
}

pub fn is_snapshot(bytes: &[u8]) -> bool {
    snapshot::decode(bytes).is_ok()
}

pub fn snapshot_of(state: &State) -> Vec<u8> {
    snapshot::encode(state)
}
