//! Decides when an agent is asked to sample drops. The request is a lease that is renewed while a client watches, so the agent
//! stops by itself if the operator disappears.

use std::collections::HashMap;
use std::time::Duration;

use sluice_proto::v1::SampleRequest;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::Selection;

/// The lease duration. `ASK_EVERY` is the renewal interval.
const ASK_FOR: Duration = Duration::from_secs(15);
const ASK_EVERY: Duration = Duration::from_secs(5);
/// The delay before a retry when the stream's queue is full.
const TRY_AGAIN: Duration = Duration::from_millis(100);

pub struct SampleLease {
    node: String,
    watchers: watch::Receiver<HashMap<u64, Selection>>,
    /// The last request that was sent.
    asked: SampleRequest,
    renew: Instant,
    not_before: Instant,
}

impl SampleLease {
    pub(super) fn new(node: &str, watchers: watch::Receiver<HashMap<u64, Selection>>) -> SampleLease {
        let now = Instant::now();
        SampleLease {
            node: node.to_owned(),
            watchers,
            asked: SampleRequest::default(),
            renew: now,
            not_before: now,
        }
    }

    /// Waits until a request must be sent, and returns it.
    pub async fn due(&mut self) -> SampleRequest {
        loop {
            let wanted = self.wanted();
            let due = match wanted == self.asked {
                true => (wanted.for_ms > 0).then(|| self.renew.max(self.not_before)),
                false => Some(self.not_before),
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

    pub fn told(&mut self, request: SampleRequest) {
        self.asked = request;
        self.renew = Instant::now() + ASK_EVERY;
    }

    /// Delays a request that could not be sent.
    pub fn postpone(&mut self) {
        self.not_before = Instant::now() + TRY_AGAIN;
    }

    fn wanted(&mut self) -> SampleRequest {
        let watchers = self.watchers.borrow_and_update();
        let own = || watchers.values().filter(|wanted| wanted.node.is_empty() || wanted.node == self.node);
        SampleRequest {
            for_ms: own().next().map_or(0, |_| ASK_FOR.as_millis() as u32),
            traffic: own().any(|wanted| wanted.traffic),
            audited: own().next().is_some(),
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
        let (mut lease, _plain, begun) = (drops.asking("edge-1"), drops.watch("").unwrap(), Instant::now());
        for traffic in [false, true, false] {
            let _watcher = traffic.then(|| drops.watch_with_traffic());
            let request = lease.due().await;
            assert_eq!((request.traffic, request.for_ms, begun.elapsed()), (traffic, 15_000, Duration::ZERO));
            lease.told(request);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn sampling_is_leased_while_the_node_is_watched() {
        let drops = Drops::default();
        let (mut watched, mut other) = (drops.asking("edge-1"), drops.asking("edge-2"));
        let watcher = drops.watch("edge-1").unwrap();
        let first = watched.due().await;
        assert_eq!(u128::from(first.for_ms), ASK_FOR.as_millis());
        watched.told(first);
        let begun = Instant::now();
        let again = watched.due().await;
        assert_eq!((again, begun.elapsed().as_secs()), (first, ASK_EVERY.as_secs()));
        watched.postpone();
        assert_eq!(watched.due().await, first);
        watched.told(again);
        drop(watcher);
        let last = watched.due().await;
        assert_eq!(last.for_ms, 0);
        watched.told(last);
        assert!(timeout(2 * ASK_FOR, watched.due()).await.is_err(), "nothing more to tell");
        assert!(timeout(ASK_FOR, other.due()).await.is_err(), "nobody watched the other node");
    }
}
