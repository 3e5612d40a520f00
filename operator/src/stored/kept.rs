//! The objects that nodes keep from a lost store. They are committed together with the plans that contain them.

use sluice_raft::{Bytes, State};

use super::json::{self, Unreadable};
use crate::takeover::Kept;

const KEY: &str = "kept-objects";

/// Returns `None` if the store needs no change.
pub fn entry(kept: &Kept, committed: &State) -> Option<(String, Bytes)> {
    let stored = committed.blobs.get(KEY);
    if kept.is_empty() && stored.is_none() {
        return None;
    }
    let bytes = Bytes::from(serde_json::to_vec(kept).expect("the kept objects have string keys only"));
    if stored == Some(&bytes) { None } else { Some((KEY.to_owned(), bytes)) }
}

/// # Errors
/// The record is damaged, or a later release has written it.
pub fn read(committed: &State) -> Result<Kept, Unreadable> {
    committed.blobs.get(KEY).map_or_else(|| Ok(Kept::default()), |bytes| json::decode(bytes))
}
