//! Reads and writes mitigations in the raft store, one key for each.

use sluice_flood::mitigation::Mitigation;
use sluice_raft::{Bytes, State};

const PREFIX: &str = "mitigation/";

pub fn key(name: &str) -> String {
    format!("{PREFIX}{name}")
}

pub fn entry(record: &Mitigation) -> (String, Bytes) {
    (key(&record.name), record.encode().into())
}

/// Skips records that this release cannot read, and leaves them in the store.
pub fn read(committed: &State) -> Vec<Mitigation> {
    let stored = committed.blobs.range(PREFIX.to_owned()..).take_while(|(key, _)| key.starts_with(PREFIX));
    let decode = |(key, bytes): (&String, &Bytes)| {
        Mitigation::decode(bytes)
            .inspect_err(|error| tracing::warn!(key, %error, "cannot read a stored mitigation"))
            .ok()
    };
    stored.filter_map(decode).collect()
}
