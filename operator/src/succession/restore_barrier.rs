//! Keeps the contents of a restored etcd from the reconciler, which would take the missing policies for deleted ones.
//!
//! The watches can deliver those contents before the next renewal of the Lease shows the restore.

use std::sync::Arc;
use std::time::Duration;

use sluice_checkpoint::{History, Lease};
use sluice_index::Desired;
use tokio::sync::watch;
use tokio::time::sleep;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the states of `source`. One that may be from a backup waits until the Lease has been read.
pub fn spawn(source: watch::Receiver<Arc<Desired>>, lease: Lease) -> watch::Receiver<Arc<Desired>> {
    let (sender, checked) = watch::channel(Arc::default());
    tokio::spawn(async move {
        tokio::select! {
            () = forward(source, &sender, &lease) => {}
            () = sender.closed() => {}
        }
    });
    checked
}

async fn forward(
    mut source: watch::Receiver<Arc<Desired>>,
    sender: &watch::Sender<Arc<Desired>>,
    lease: &Lease,
) {
    loop {
        let next = source.borrow_and_update().clone();
        let previous = sender.borrow().clone();
        // The store may have objects that an incomplete state lacked.
        let was_complete = previous.synced && !previous.partial;
        if next.synced && (!was_complete || next.may_predate(&previous)) {
            wait_for_continuous_history(lease).await;
        }
        sender.send_replace(next);
        if source.changed().await.is_err() {
            return;
        }
    }
}

async fn wait_for_continuous_history(lease: &Lease) {
    // The renewal logs why the Lease is unreadable.
    while lease.check_history().await.is_err() {
        sleep(RETRY_INTERVAL).await;
    }
    // The sender lives as long as `lease`.
    _ = lease.history().wait_for(|history| *history == History::Continuous).await;
}
