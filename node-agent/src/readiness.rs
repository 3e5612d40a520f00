//! Tells systemd when the node's policies are enforced, so that the network and its services start only afterwards.

use std::time::Duration;

use sd_notify::NotifyState;
use sluice_client::AppliedVersion;
use tokio::sync::watch;
use tokio::time::timeout;

/// Sends `READY=1` once a plan is active. After `max_wait` it does so without a plan, so that the machine still boots.
pub async fn announce(mut applied: watch::Receiver<AppliedVersion>, max_wait: Duration) {
    let has_plan = async { applied.wait_for(|version| !version.resources.is_empty()).await.is_ok() };
    if timeout(max_wait, has_plan).await.is_err() && !max_wait.is_zero() {
        tracing::error!(
            "no plan is active after {} s, so this machine is not filtered yet",
            max_wait.as_secs()
        );
    }
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}
