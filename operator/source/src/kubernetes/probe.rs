//! Detects an API server that has lost its storage. Such a server keeps serving watches from its cache, so they only seem quiet.

use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::Client;
use kube::api::{Api, ListParams};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(20);
const RETRY: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(15);

/// Probes until the receiver is dropped. The value is the error, from the second failure in a row on.
pub fn start(client: Client, changed: mpsc::Sender<()>) -> watch::Receiver<Option<String>> {
    let (sender, receiver) = watch::channel(None);
    let nodes = Api::<Node>::all(client);
    // A list without a resource version needs etcd.
    let list = move || {
        let nodes = nodes.clone();
        async move {
            nodes
                .list_metadata(&ListParams::default().limit(1))
                .await
                .err()
                .as_ref()
                .map(super::api_error::message)
        }
    };
    tokio::spawn(run(list, sender, changed));
    receiver
}

async fn run<F: Future<Output = Option<String>>>(
    list: impl Fn() -> F,
    failure: watch::Sender<Option<String>>,
    changed: mpsc::Sender<()>,
) {
    let mut has_failed = false;
    while !failure.is_closed() {
        sleep(if has_failed { RETRY } else { INTERVAL }).await;
        let error =
            timeout(TIMEOUT, list()).await.unwrap_or_else(|_| Some("a list of nodes timed out".to_owned()));
        let had_failed = has_failed;
        has_failed = error.is_some();
        // A single failure is not reported.
        let error = if had_failed { error } else { None };
        if error.is_some() != failure.borrow().is_some() {
            if let Some(error) = &error {
                tracing::warn!(%error, "the API server does not list nodes; check it and its etcd");
            }
            failure.send_replace(error);
            let _ = changed.try_send(());
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep_until};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_server_that_stops_listing_is_reported_until_it_answers() {
        let ((sender, failure), (changed, mut changes)) = (watch::channel(None), mpsc::channel(1));
        let (begun, outage) = (Instant::now(), Duration::from_secs(100));
        let list = move || async move {
            sleep_until(begun + outage).await;
            None
        };
        tokio::spawn(run(list, sender, changed));
        for expected in [(true, INTERVAL + 2 * TIMEOUT + RETRY), (false, outage)] {
            changes.recv().await;
            assert_eq!((failure.borrow().is_some(), begun.elapsed()), expected);
        }
    }
}
