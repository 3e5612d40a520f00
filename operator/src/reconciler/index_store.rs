//! Reads and writes the index in the raft store, where it is committed together with the plans.

#[cfg(test)]
mod tests;

use sluice_index::IndexState;
use sluice_raft::{Bytes, State};

/// Key of the index in the raft store.
pub const INDEX: &str = "index";

pub fn entry(state: &IndexState) -> (String, Bytes) {
    (INDEX.to_owned(), state.encode().into())
}

pub fn read(committed: &State) -> IndexState {
    let Some(bytes) = committed.blobs.get(INDEX) else { return IndexState::default() };
    let (state, problems) = IndexState::decode(bytes);
    for problem in problems {
        tracing::warn!(
            "this release cannot read a part of the stored index and keeps it unchanged: {problem}"
        );
    }
    state
}
