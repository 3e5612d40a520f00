//! Decides when an agent is asked to sample drops. The request is a lease that is renewed while a client watches, so the agent
//! stops by itself if the operator disappears.

use std::collections::HashMap;
use std::time::Duration;

use sluice_proto::v1::SampleRequest;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::Selection;

const LEASE_DURATION: Duration = Duration::from_secs(15);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
/// The delay before a retry when the stream's queue is full.
const RETRY_DELAY: Duration = Duration::from_millis(100);

pub struct SampleLease {
    node: String,
    watchers: watch::Receiver<HashMap<u64, Selection>>,
    /// The last request that was sent.
    last_sent: SampleRequest,
    renew_at: Instant,
    not_before: Instant,
}

impl SampleLease {
    pub(super) fn new(node: &str, watchers: watch::Receiver<HashMap<u64, Selection>>) -> SampleLease {
        let now = Instant::now();
        SampleLease {
            node: node.to_owned(),
            watchers,
            last_sent: SampleRequest::default(),
            renew_at: now,
            not_before: now,
        }
    }

    /// Waits until a request must be sent, and returns it.
    pub async fn due(&mut self) -> SampleRequest {
        loop {
            let wanted = self.wanted();
            let due = if wanted != self.last_sent {
                Some(self.not_before)
            } else if wanted.for_ms > 0 {
                Some(self.renew_at.max(self.not_before))
            } else {
                None
            };
            let changed = changed(&mut self.watchers);
            match due {
                None => changed.await,
                Some(due) if due <= Instant::now() => return wanted,
                Some(due) => tokio::select! {
                    biased;
                    () = changed => {}
                    () = sleep_until(due) => {}
                },
            }
        }
    }

    pub fn record_sent(&mut self, request: SampleRequest) {
        self.last_sent = request;
        self.renew_at = Instant::now() + RENEWAL_INTERVAL;
    }

    /// Delays a request that could not be sent.
    pub fn postpone(&mut self) {
        self.not_before = Instant::now() + RETRY_DELAY;
    }

    fn wanted(&mut self) -> SampleRequest {
        let watchers = self.watchers.borrow_and_update();
        let selections =
            || watchers.values().filter(|selection| selection.node.is_empty() || selection.node == self.node);
        let is_watched = selections().next().is_some();
        SampleRequest {
            for_ms: if is_watched { LEASE_DURATION.as_millis() as u32 } else { 0 },
            traffic: selections().any(|selection| selection.traffic),
            audited: is_watched,
        }
    }
}

async fn changed(watchers: &mut watch::Receiver<HashMap<u64, Selection>>) {
    if watchers.changed().await.is_err() {
        // The sender is gone, so there will be no more watchers.
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use crate::Drops;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn traffic_is_sampled_only_while_a_watcher_wants_it() {
        let drops = Drops::default();
        let (mut lease, _plain, begun) =
            (drops.sample_lease("edge-1"), drops.watch("").unwrap(), Instant::now());
        for traffic in [false, true, false] {
            let _watcher = traffic.then(|| drops.watch_with_traffic());
            let request = lease.due().await;
            assert_eq!((request.traffic, request.for_ms, begun.elapsed()), (traffic, 15_000, Duration::ZERO));
            lease.record_sent(request);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn sampling_is_leased_while_the_node_is_watched() {
        let drops = Drops::default();
        let (mut watched, mut other) = (drops.sample_lease("edge-1"), drops.sample_lease("edge-2"));
        let watcher = drops.watch("edge-1").unwrap();
        let first = watched.due().await;
        assert_eq!(u128::from(first.for_ms), LEASE_DURATION.as_millis());
        watched.record_sent(first);
        let begun = Instant::now();
        let again = watched.due().await;
        assert_eq!((again, begun.elapsed().as_secs()), (first, RENEWAL_INTERVAL.as_secs()));
        watched.postpone();
        assert_eq!(watched.due().await, first);
        watched.record_sent(again);
        drop(watcher);
        let last = watched.due().await;
        assert_eq!(last.for_ms, 0);
        watched.record_sent(last);
        assert!(timeout(2 * LEASE_DURATION, watched.due()).await.is_err(), "nothing more to tell");
        assert!(timeout(LEASE_DURATION, other.due()).await.is_err(), "nobody watched the other node");
    }
}
