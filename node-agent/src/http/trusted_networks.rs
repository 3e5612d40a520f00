//! Stores the operator's list of the networks that may read metrics, so that a restarted agent answers them without an operator.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sluice_proto::v1::TrustedNetworks;
use tokio::sync::watch;

use crate::store::{Key, Store};

const RECORD: Key<Record> = Key::new("trusted-networks");

#[derive(Default, Serialize, Deserialize)]
struct Record {
    version: u64,
    prefixes: Vec<String>,
}

/// A missing or unreadable record counts as empty. The operator then sends the list again.
pub fn restore(store: &Store) -> TrustedNetworks {
    let Record { version, prefixes } = store.get(RECORD).ok().flatten().unwrap_or_default();
    TrustedNetworks { version, prefixes }
}

/// Stores each new list until the client ends.
pub async fn keep_stored(
    store: Arc<Store>,
    mut trusted: watch::Receiver<TrustedNetworks>,
) -> anyhow::Result<()> {
    while trusted.changed().await.is_ok() {
        let TrustedNetworks { version, prefixes } = trusted.borrow_and_update().clone();
        let store = store.clone();
        let stored =
            tokio::task::spawn_blocking(move || store.put(RECORD, &Record { version, prefixes })).await?;
        if let Err(error) = stored {
            tracing::warn!(%error, "cannot store the networks that may read metrics");
        }
    }
    // The end of this task would hide the client's error.
    std::future::pending().await
}
