//! The index as it is agreed on, beside the plans that follow from it.

use sluice_index::IndexState;

/// Among the agreed blobs.
pub const INDEX: &str = "index";

pub fn write(state: &IndexState) -> Vec<u8> {
    serde_json::to_vec(state).expect("index state has string keys only")
}

/// Another version's may not be readable: then policies count from what the source says, and their last good versions
/// are not known.
pub fn read(bytes: &[u8]) -> IndexState {
    serde_json::from_slice(bytes).unwrap_or_else(|error| {
        tracing::warn!(%error, "the stored index cannot be read: last good versions are lost");
        IndexState::default()
    })
}
