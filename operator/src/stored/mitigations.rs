//! The stored mitigations, with one key for each.

use serde_json::{Value, json};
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
    let readable = |(key, bytes): (&String, &Bytes)| {
        decode(bytes).inspect_err(|error| tracing::warn!(key, %error, "cannot read a stored mitigation")).ok()
    };
    stored.filter_map(readable).collect()
}

fn decode(bytes: &[u8]) -> serde_json::Result<Mitigation> {
    let mut record: Value = serde_json::from_slice(bytes)?;
    // Release 0.7.0 limited each heavy source to a share, which the status shows as today's equal share.
    if let Some(share) = record.as_object_mut().and_then(|fields| fields.remove("share")) {
        record["breakdown"] = json!({"equalShare": share});
    }
    serde_json::from_value(record)
}
